import type { IncomingMessage } from 'node:http'
import type { MemberNode } from '../../raft/node/member.ts'
import type { Transport } from '../peers/transport.ts'
import { Problem } from './problem.ts'

/** `?remove=b`, or `?replace=b&by=d:7420`. Only the leader does it. @throws Problem */
export async function changeMembers({ url = '' }: IncomingMessage, { members }: MemberNode, transport: Transport): Promise<void> {
  const { remove, replace, by } = Object.fromEntries(new URLSearchParams(url.split('?')[1]))
  const successor = (address: string) =>
    transport.ask(address).catch(({ message }: Error) => {
      throw new Problem('invalid', `${address} does not answer (${message}). Start it first, with an empty folder.`)
    })
  const change = remove ? await members.remove(remove) : replace && by && (await members.replace(replace, await successor(by)))
  if (!change) throw new Problem('invalid', 'Give remove=NAME, or replace=NAME&by=ADDRESS.')
  if (change.outcome === 'refused') throw new Problem('invalid', change.reason)
  if (change.outcome === 'unknown')
    throw new Problem('uncertain', 'The leader changed meanwhile. See what came of it: alonce members')
  if (change.outcome !== 'changed') throw new Problem('unavailable', 'This member does not lead. Try again.')
}
