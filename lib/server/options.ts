import { isIPv4 } from 'node:net'
import { resolve } from 'node:path'
import { abortSignal, callable, flag, refuseUnknown, wholeNumber } from '../check.ts'
import { configInvalid } from '../errors.ts'
import { addressList, addressText, type HostAndPort, hostAndPort, secretOption } from '../stores/raft/endpoint.ts'

export interface RaftNodeOptions {
  /** The folder of the records, on a local disk. It is made if it is missing. Default: `./alonce-data`. */
  readonly data?: string | undefined
  /** Who this member is, for good. Default: the name in the folder; at the first start, the host's. */
  readonly name?: string | undefined
  /** One port for the library, HTTP and metrics. Port 0 takes a free one. Default: `127.0.0.1:7420`; with `members` or `join`, `0.0.0.0:7420`. */
  readonly listen?: string | undefined
  /** Where other members and clients reach this one. Default: its entry in `members`, or `listen`, or the host's name. */
  readonly address?: string | undefined
  /** The addresses of all founders, the same on each. An empty folder waits for all of them. Default: none, it is alone. */
  readonly members?: readonly string[] | undefined
  /** Instead: addresses of a cluster that exists. An empty folder joins it, and never founds one. */
  readonly join?: readonly string[] | undefined
  /** The names of PEM files, which are read again when they change. Default: no TLS. */
  readonly tls?: TlsFiles | undefined
  /** After so much silence of the leader, or up to twice as much, another is elected. Milliseconds. Default: 200. */
  readonly electionTimeoutMs?: number | undefined
  /** What every request must bring: 16 to 256 characters. Needed beyond loopback. Default: none. */
  readonly secret?: string | undefined
  /** A second secret, for applications. It allows no backups, and no changes of members. Default: `secret`. */
  readonly clientSecret?: string | undefined
  /** Listen beyond loopback without a secret. Default: `false`. */
  readonly insecure?: boolean | undefined
  /** Run in a worker thread, so that a busy event loop does not stop the member; a busy thread pool does. Default: `true`. */
  readonly worker?: boolean | undefined
  /** Ends the wait of a first start for the other members. A member that has started is ended by `stop()`. Default: none. */
  readonly signal?: AbortSignal | undefined
  /** Hears what an operator should know. Default: a warning of the process for each but `leader`. */
  readonly onEvent?: ((event: ServerEvent) => unknown) | undefined
}

export interface TlsFiles {
  readonly cert: string
  readonly key: string
  /** The authority that has signed the certificates of all members. */
  readonly ca: string
}

export interface ServerEvent {
  /** `error`: one request has failed. `failed`: the member has stopped for good. */
  readonly event:
    | 'waiting'
    | 'leader'
    | 'no-leader'
    | 'members'
    | 'certificate'
    | 'paused'
    | 'disk-full'
    | 'disk-free'
    | 'disk-damaged'
    | 'recovering'
    | 'error'
    | 'failed'
  /** A sentence that says what to do. */
  readonly message: string
}

/** Plain data: it crosses into the worker thread. */
export interface ServerSettings {
  readonly data: string
  readonly name: string | undefined
  readonly listen: HostAndPort
  readonly address: string | undefined
  readonly members: readonly string[]
  readonly join: readonly string[]
  readonly tls: TlsFiles | undefined
  readonly electionTimeoutMs: number
  readonly secret: string | undefined
  readonly clientSecret: string | undefined
  readonly insecure: boolean
}

export const isLoopback = (host: string): boolean =>
  host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))

/** @throws AlonceError `CONFIG_INVALID` */
export function serverSettings(options: RaftNodeOptions): ServerSettings {
  refuseUnknown(options, 'startRaftNode', [
    'data',
    'name',
    'listen',
    'secret',
    'clientSecret',
    'insecure',
    'worker',
    'signal',
    'onEvent',
    ...OF_CLUSTERS,
  ])
  const { data = './alonce-data', name } = options
  if (typeof data !== 'string' || data.trim() === '') throw configInvalid('data', 'must name a folder.')
  if (name !== undefined && !(typeof name === 'string' && /^[\w.-]{1,64}$/.test(name)))
    throw configInvalid('name', 'must have 1 to 64 letters, digits, dots, dashes or underscores.')
  flag('worker', options.worker)
  abortSignal('signal', options.signal)
  callable('onEvent', options.onEvent)
  const listen = hostAndPort('listen', options.listen ?? (options.members || options.join ? '0.0.0.0' : '127.0.0.1'))
  const secret = secretOption('secret', options.secret)
  const clientSecret = secretOption('clientSecret', options.clientSecret) ?? secret
  const insecure = flag('insecure', options.insecure)
  if (secret === undefined && clientSecret !== undefined) throw configInvalid('clientSecret', 'needs "secret" beside it.')
  if (secret === undefined && !insecure && !isLoopback(listen.host))
    throw configInvalid(
      'listen',
      `is ${addressText(listen)}${options.listen ? '' : ' in a cluster'}, which lets other machines in, so set "secret". If all of them may read and change every record, set "insecure".`,
    )
  return { data: resolve(data), name, listen, secret, clientSecret, insecure, ...clusterSettings(options) }
}

const OF_CLUSTERS = ['address', 'members', 'join', 'tls', 'electionTimeoutMs'] as const

function clusterSettings({
  address,
  members,
  join,
  tls,
  electionTimeoutMs = 200,
}: RaftNodeOptions): Pick<ServerSettings, (typeof OF_CLUSTERS)[number]> {
  if (members && join) throw configInvalid('join', 'can’t go with "members". Give one of them.')
  if (
    tls !== undefined &&
    ![tls?.cert, tls?.key, tls?.ca].every(
      (path) => typeof path === 'string' && /^[^\n]{1,1024}$/.test(path) && !path.includes('-----'),
    )
  )
    throw configInvalid('tls', 'must name three files: cert, key and ca.')
  return {
    address: address === undefined ? undefined : addressList('address', [address])[0],
    members: members === undefined ? [] : addressList('members', members),
    join: join === undefined ? [] : addressList('join', join),
    tls: tls && { cert: resolve(tls.cert), key: resolve(tls.key), ca: resolve(tls.ca) },
    electionTimeoutMs: wholeNumber('electionTimeoutMs', electionTimeoutMs, [100, 60_000]),
  }
}
