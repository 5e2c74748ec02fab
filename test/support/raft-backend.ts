import { openMember } from '../../lib/raft/node/member.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { sleep, type Timer } from '../../lib/runtime.ts'
import { type Member, newState, serve } from '../../lib/server/service.ts'
import { callSettings } from '../../lib/stores/call-options.ts'
import { RaftClient } from '../../lib/stores/raft/client.ts'
import { decodeRequest, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { type Answer, jsonBody, type Link, NO_BODY, type RequestKind, textOf, type Wait } from '../../lib/stores/raft/protocol.ts'
import { Throttled, Wire } from '../../lib/testing/faulty-store.ts'
import { SimulatedDisk } from '../simulation/disk.ts'
import type { Backend } from './backends.ts'
import { labelled } from './dynamodb-wire.ts'
import type { World } from './world.ts'

type Deliver = (kind: RequestKind, body: Uint8Array) => Promise<Answer>

/** The client, the codec, a member with its log, and the state machine, in virtual time. Sockets and files: `test/server/`. */
export const raft: Backend = {
  name: 'raft',
  open: async (world) => {
    const member = await memberIn(world)
    // Nobody can delete a record of the cluster. To one that was purged its key leads no more, and so it is here.
    const moved = new Map<RecordKey, RecordKey>()
    const deliver: Deliver = (kind, sent) => {
      const body = withKey(kind, sent, (key) => moved.get(key) ?? key)
      const answer = new Promise<Answer>((resolve) => serve(member, { kind, body }, resolve))
      return kind === 'wait' ? answer : world.track(answer)
    }
    return {
      connect: (runtime) => {
        const wire = new Wire()
        const client = new RaftClient({ ...callSettings({ runtime }), link: wired(deliver, wire, runtime.timer) })
        return { store: { ...labelled(client), changed: (key, waiting) => client.changed(key, waiting) }, wire }
      },
      remove: async (key) => void moved.set(key, `${key}#${world.nextId()}` as RecordKey),
    }
  },
}

/** Its time is the world's, also in leaps of days. Alone, it needs no ticks. */
async function memberIn(world: World): Promise<Member> {
  const { clock, random, timer } = world.client()
  const state = newState(timer)
  const node = await openMember({
    name: 'a',
    defaultName: 'a',
    address: 'a:7420',
    disk: new SimulatedDisk(),
    log: { segmentBytes: 64 * 1024 },
    network: { send: () => undefined },
    loop: { soon: queueMicrotask, every: () => () => undefined },
    clock,
    random,
    machine: state.machine,
    founding: { timeMs: world.now },
    maxTimeStepMs: Number.MAX_SAFE_INTEGER,
    clockDrift: 0,
  })
  return { ...state, node }
}

function withKey(kind: RequestKind, body: Uint8Array, map: (key: RecordKey) => RecordKey): Uint8Array {
  if (kind === 'read') return Buffer.from(map(textOf(body) as RecordKey))
  if (kind === 'wait') {
    const wait = JSON.parse(textOf(body)) as Wait
    return jsonBody({ ...wait, key: map(wait.key) })
  }
  const { command, ...request } = decodeRequest(body)
  return encodeRequest({ ...request, command: { ...command, key: map(command.key) } })
}

function wired(deliver: Deliver, wire: Wire, timer: Timer): Link {
  // A process that is frozen hears nothing.
  const whenAwake = (answer: Answer): Promise<Answer> => sleep(timer, 0).then(() => answer)
  const send: Link['send'] = (kind, body, done) => {
    let isWanted = true
    const type = kind === 'execute' ? decodeRequest(body).command.type : 'read'
    const answer =
      kind === 'wait'
        ? deliver(kind, body).then((told) => (isWanted ? whenAwake(told) : told))
        : wire.through(type, () => deliver(kind, body))
    answer.then(
      (answered) => isWanted && done(answered),
      (cause) =>
        isWanted &&
        done(
          cause instanceof Throttled ? { outcome: 'overloaded', body: NO_BODY } : { outcome: 'unanswered', cause, wasSent: true },
        ),
    )
    return () => {
      isWanted = false
      return true
    }
  }
  return { name: 'raft://a:7420', heard: 0, send, reset: () => undefined }
}
