import { decodeRecord } from '../../lib/stores/raft/codec.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'
import type { Answer, Unanswered } from '../../lib/stores/raft/protocol.ts'
import { SocketLink } from '../../lib/stores/raft/socket-link.ts'
import type { Fault } from './scene.ts'

const REFUSED = new Error('The read was refused')

/** The leader sleeps through the election of another. It wakes up cut off, and is asked for what the other has written. */
export const depose: Fault = async ({ run, cluster, crowd, history, leader }) => {
  // No store: that would look for the true leader.
  const link = new SocketLink(endpointAt(leader.listen, {}), () => undefined)
  const read = (key: string): Promise<Answer | Unanswered> => {
    let answer: Answer | Unanswered | undefined
    link.send('read', Buffer.from(key), (given) => {
      answer = given
    })
    return run.until(`an answer of ${leader.name}`, () => answer)
  }
  await read('')
  leader.signal('SIGSTOP')
  for (const { name } of cluster.members) {
    cluster.network.cut(leader.name, name)
    cluster.network.cut(name, leader.name)
  }
  const key = await crowd.write()
  const reading = history.read(key, async () => {
    const answer = await read(key)
    if (answer.outcome !== 'done') throw REFUSED
    return answer.body.length > 0 ? decodeRecord(answer.body) : undefined
  })
  leader.signal('SIGCONT')
  await reading.catch((error) => error === REFUSED || Promise.reject(error))
  link.reset(REFUSED)
  cluster.network.heal('deliver')
}
