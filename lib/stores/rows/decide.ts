import type { Command, Transitioned } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import { transition } from '../../records/transition.ts'

/**
 * The rules, with the time as the version. A failover may lose the last writes: counted one by one, their versions would come again
 * for other records, and a process that remembers one would write over those.
 */
export function decide(before: AlonceRecord | undefined, command: Command, moment: Moment): Transitioned {
  const decided = transition(before, command, moment)
  const { record, reply } = decided
  const version = Math.floor(moment.latest)
  return record && record !== before && record.version < version ? { record: { ...record, version }, reply } : decided
}
