import { refuseUnknown } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { type CallOptions, callSettings } from '../call-options.ts'
import type { Store } from '../store.ts'
import { RaftClient } from './client.ts'
import { ClusterLink } from './cluster-link.ts'
import { endpointsOf } from './endpoint.ts'

export interface RaftStoreOptions extends CallOptions {
  /** Where `alonce serve` listens: `['a:7420', 'b:7420', 'c:7420']`, all of one cluster. It learns the other members by itself. */
  readonly servers: readonly string[]
  /** The server's `clientSecret`, or its `secret`. Default: none. */
  readonly secret?: string | undefined
  /** Connect with TLS. `ca`: the authority of the servers' certificates, as PEM; `{}` trusts the system's. Default: no TLS. */
  readonly tls?: { readonly ca?: string | undefined } | undefined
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
  if (typeof options !== 'object') throw configInvalid('options', 'must be { servers }. For a URL, use openStore of alonce/url.')
  refuseUnknown(options, 'raftStore', ['servers', 'secret', 'tls', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  const { servers, secret, tls } = options
  if (typeof tls === 'boolean')
    throw configInvalid('tls', 'must be { ca }, or {} to trust the system’s authorities, or left out.')
  if (tls !== undefined) refuseUnknown(tls, 'tls', ['ca'])
  if (tls?.ca !== undefined && !String(tls.ca).includes('-----BEGIN'))
    throw configInvalid('tls', 'must have PEM as its ca, not the name of a file.')
  const settings = callSettings(options)
  return new RaftClient({ ...settings, link: new ClusterLink(endpointsOf(servers, { secret, tls }), settings.runtime.timer) })
}
