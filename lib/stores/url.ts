import { refuseUnknown } from '../check.ts'
import { type Address, addressOf } from './address.ts'
import type { CallOptions } from './call-options.ts'
import { ifMissing, notInstalled } from './clients/connected.ts'
import { closerOf } from './closing.ts'
import type { Store } from './store.ts'

export type OpenStoreOptions = CallOptions

/** A store with the connections that it has made. */
export interface OpenedStore extends Store, AsyncDisposable {
  /**
   * Waits a minute for running operations, another for their inner calls, and for results while their leases last; not for locks. Then
   * it ends the connections. Idle ones do not keep the process alive, so most programs need not call it.
   */
  close(): Promise<void>
}

/**
 * The store that a URL names, so that one environment variable decides between laptop and production: `memory:`, `sqlite:./alonce.db`,
 * `postgres://…`, `redis://…`, `dynamodb://table?region=…`, `raft://host:7420`, or `quorum:` with several databases.
 *
 * @example
 * const store = await openStore(process.env.ALONCE_URL)
 *
 * @throws AlonceError `CONFIG_INVALID`, also for `undefined`, and when the database's client is not installed
 */
export async function openStore(url: string | undefined, options: OpenStoreOptions = {}): Promise<OpenedStore> {
  refuseUnknown(options, 'openStore', ['requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  const { store, close: disconnect } = await opened(addressOf(url), options)
  const close = closerOf(store, disconnect)
  return Object.assign(store, { close, [Symbol.asyncDispose]: close })
}

interface Opened {
  readonly store: Store
  close(): Promise<void>
}

const nothingToClose = async (): Promise<void> => undefined

/** Each kind of store loads its module late, so that a process has only the one that it uses. */
async function opened(address: Address, options: OpenStoreOptions): Promise<Opened> {
  if (address.kind === 'memory') {
    const { memoryStore } = await import('./memory.ts')
    return { store: memoryStore({ runtime: options.runtime }), close: nothingToClose }
  }
  if (address.kind === 'dynamodb') {
    const sdk = '@aws-sdk/client-dynamodb'
    const { dynamodbStore } =
      (await import('./dynamodb/store.ts').catch(ifMissing(sdk))) ?? notInstalled('a table of DynamoDB', sdk)
    const { tableName, namespace, region, endpoint } = address
    const clientConfig = { ...(region !== undefined && { region }), ...(endpoint !== undefined && { endpoint }) }
    return { store: dynamodbStore({ ...options, tableName, namespace, clientConfig }), close: nothingToClose }
  }
  if (address.kind === 'raft') {
    const { raftStore } = await import('./raft/store.ts')
    const { accessOf } = await import('./raft/endpoint.ts')
    const store = raftStore({ ...options, servers: address.servers, ...accessOf(address) })
    return { store, close: store.close.bind(store) }
  }
  const { openDatabase } = await import('./databases.ts')
  return openDatabase(address, options)
}
