import { AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import type { Hello } from '../raft/group/peers.ts'
import { codeOf } from '../raft/log/fail-stop.ts'
import { isLogFailure, type Shortage } from '../raft/log/failure.ts'

/** What an operator is told when something is wrong: what it is, and what to do. */

/** These may pass. After a wrong option, systemd does not start the server again. */
const SHORTAGE = /^E(NFILE|MFILE|NOMEM|NOBUFS)$/

const short = (cause: unknown): AlonceError =>
  new AlonceError(
    'STORE_UNAVAILABLE',
    `Too many open files, or too little memory (${codeOf(cause)}). Raise the limit, and start again.`,
    { cause },
  )

export function listenError(address: string, cause: unknown): AlonceError {
  const code = String(codeOf(cause))
  if (SHORTAGE.test(code)) return short(cause)
  if (code === 'EAI_AGAIN' || code === 'EADDRNOTAVAIL')
    return new AlonceError(
      'STORE_UNAVAILABLE',
      `${address} is no address of this machine now (${code}). Wait for the network, or correct "listen".`,
      { cause },
    )
  if (code !== 'EADDRINUSE') return configInvalid('listen', `is ${address}, where this process can't listen (${code}).`)
  const message = `${address} is taken. If a server runs there already, alonce status shows it. Otherwise choose another port with "listen".`
  return new AlonceError('STORE_UNAVAILABLE', message, { cause })
}

export function certificateError(cause: unknown): AlonceError {
  const code = String(codeOf(cause))
  if (SHORTAGE.test(code)) return short(cause)
  if (code === 'EIO')
    return new AlonceError('STORE_UNAVAILABLE', 'The disk of a file of "tls" failed (EIO). Check the disk.', { cause })
  return configInvalid(
    'tls',
    `must name three PEM files: a certificate, its key, and the authority (${(cause as Error).message}).`,
  )
}

/** As a wrong option, so that systemd does not start it again: at some start, nobody would be there to turn it away. */
export class WrongFolderError extends AlonceError {
  constructor(message: string) {
    super('CONFIG_INVALID', message, { option: 'data' })
  }
}

export function folderError(data: string, cause: unknown): AlonceError {
  if (isAlonceError(cause)) return cause
  const code = String(codeOf(cause))
  if (SHORTAGE.test(code)) return short(cause)
  if (isLogFailure(cause, 'LOG_FULL') && cause.shortage === 'open-files') return short(cause.cause)
  const unavailable = (message: string): AlonceError => new AlonceError('STORE_UNAVAILABLE', message, { cause })
  if (code === 'LOG_IN_USE')
    return unavailable(
      `Another server is running with ${data}. Stop it. Only a further server takes another "data": it has none of these records.`,
    )
  if (code === 'LOG_FULL' || code === 'ENOSPC' || code === 'EDQUOT')
    return unavailable(`No room in ${data}. Make room, and run the same command again.`)
  if (code === 'EIO') return unavailable(`The disk of ${data} failed (EIO). Check the disk, and start again.`)
  if (/^E[A-Z]+$/.test(code))
    return configInvalid('data', `is ${data}, which is no folder that this user can write to (${code}).`)
  const message = `${data}: ${cause instanceof Error ? cause.message : String(cause)}`
  if (code === 'MEMBER_REMOVED') return new WrongFolderError(message)
  return code === 'LOG_FAILED' ? unavailable(message) : new AlonceError('STORE_SCHEMA', message, { cause })
}

/** Why nothing can be written. */
export interface Lack {
  readonly shortage: Shortage
  readonly neededBytes: number
}

const meanwhile = (leader: string | undefined): string => `Reads go on, writes ${leader ? `go to ${leader}` : 'fail'}.`

export const diskHangs = (data: string, ms: number, leader: string | undefined): string =>
  `A write to ${data} has not ended for ${Math.round(ms / 1000)} s. ${meanwhile(leader)} Look at the disk.`

export const diskFull = (
  { data, freeBytes, neededBytes, shortage }: Lack & { data: string; freeBytes: number },
  leader: string | undefined,
): string =>
  shortage === 'open-files'
    ? `Too many open files to write to ${data}. ${meanwhile(leader)} It continues by itself when clients leave. Raise ulimit -n.`
    : `No room in ${data} (${Math.floor(freeBytes / 1e6)} MB free, ${Math.ceil(neededBytes / 1e6)} needed). ${meanwhile(leader)} It continues by itself when there is room.`

export const paused = (ms: number, leader: string | undefined): string =>
  `This process was stopped for ${Math.round(ms / 1000)} s. ${leader ? `Leases went on by the cluster's time; ${leader} leads.` : 'Nothing is lost, and no lease has ended early.'}`

export const twin = (data: string, { name, address }: Hello): string =>
  `${data} belongs to member ${name}, and ${address} is running with it. Two copies of one member can lose data. Use an empty folder; alonce members replace ${name} if it is gone.`

export const otherCluster = ({ address, group }: Hello, own: string): string =>
  `${address} belongs to cluster ${group?.clusterId}, this folder to ${own}. Nothing was exchanged. Keep the one that your applications have used last, unless it began empty after a loss. Stop all servers of the other, move their folders aside, and when the kept one runs, start them with an empty "data".`

export const claimed = ({ address, group }: Hello): string =>
  `${address} of cluster ${group?.clusterId} takes this server for one of its members, and this one runs alone: two clusters would grant the same locks. It serves nobody. If it has lost its folder, stop it, move the new one aside, and start it with --join ${address}. Otherwise stop the other cluster, and start this server again.`

export const maybeAlive = (address: string): string =>
  `A server is running at ${address}, and does not say whether it is of this cluster. Nothing was changed. Stop it, or set its ALONCE_SECRET and ALONCE_TLS_… here too.`

export const superseded = (address: string): string =>
  `${address} runs a cluster that was restored from this one. Both would grant the same locks. To join it, start this member with an empty "data" and with --members, or --join ${address}. If it was restored by mistake, stop it, and start this member again.`

export const otherMembers = (given: string, recorded: string): string =>
  `This member was started with ${given}, and its cluster has ${recorded}. Correct its --members: on an empty folder it could found a second cluster with them. To change the cluster's list, use alonce members.`

/** A member, as another sees it. */
export interface MemberStatus {
  readonly id: number
  readonly name: string
  readonly address: string
  readonly voter: boolean
  readonly leads: boolean
  /** Entries that it lacks. Only the leader knows. */
  readonly lag: number | undefined
  /** `not answered since 14:02 (connection refused)`; `undefined` while it answers. */
  readonly silence: string | undefined
}

export const silent = (members: readonly MemberStatus[]): string =>
  members.flatMap(({ name, silence }) => (silence ? [`${name} has ${silence}`] : [])).join(', ')

export function noLeader(members: readonly MemberStatus[]): string {
  const voters = members.filter(({ voter }) => voter)
  const answering = voters.filter(({ silence }) => !silence).length
  const needed = Math.floor(voters.length / 2) + 1 - answering
  if (voters.length === 0) return 'This member has not received the records yet.'
  if (needed <= 0)
    return 'No leader: an election is under way. If it lasts, the others can’t reach this member (alonce status says why), or disks are full, or too slow for the election timeout.'
  return `No leader: ${answering} of ${voters.length} members answer${answering === 1 ? 's' : ''}; ${silent(voters)}. Locks and operations fail until ${needed} more ${needed === 1 ? 'is' : 'are'} back. Gone for good? alonce recover --help`
}

export const recovering = (ms: number): string =>
  `This cluster was restored from a backup. It grants nothing for ${Math.ceil(ms / 1000)} s more, because earlier holders may still be at work.`
