import { refuseUnknown } from '../../check.ts'
import { type CallOptions, callSettings } from '../call-options.ts'
import type { Store } from '../store.ts'
import { RaftClient } from './client.ts'
import { endpointOf } from './endpoint.ts'
import { SocketLink } from './socket-link.ts'

export interface RaftStoreOptions extends CallOptions {
  /** Where `alonce serve` listens: `['127.0.0.1:7420']`. One address: in this release a server runs alone. */
  readonly servers: readonly string[]
  /** The server's `clientSecret`, or its `secret`. Default: none. */
  readonly secret?: string | undefined
}

export interface RaftStore extends Store, AsyncDisposable {
  /** Ends the connection; a later call makes a new one. An idle one does not keep the process alive, so most programs need not call it. */
  close(): Promise<void>
}

/**
 * Records on a server of your own: `alonce serve`, or `startRaftNode`. It connects at its first call, and again after every failure.
 *
 * @example
 * const store = raftStore({ servers: ['127.0.0.1:7420'] })
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function raftStore(options: RaftStoreOptions): RaftStore {
  refuseUnknown(options, 'raftStore', ['servers', 'secret', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  return new RaftClient({ ...callSettings(options), link: new SocketLink(endpointOf(options.servers, options.secret)) })
}
