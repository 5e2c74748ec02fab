import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { Worker } from 'node:worker_threads'
import { AlonceError, configInvalid } from '../errors.ts'
import { emitWarning } from '../events.ts'
import { closerOf } from '../stores/closing.ts'
import { type RaftStore, raftStore } from '../stores/raft/store.ts'
import { type RaftNodeOptions, type ServerEvent, type ServerSettings, serverSettings } from './options.ts'
import type { RunningServer } from './server.ts'
import type { WorkerMessage } from './worker.ts'

export { type RaftStore, type RaftStoreOptions, raftStore } from '../stores/raft/store.ts'
export type { RaftNodeOptions, ServerEvent } from './options.ts'

export interface EmbeddedNode extends AsyncDisposable {
  /** Where this machine reaches it: `127.0.0.1:7420`. */
  readonly address: string
  readonly store: RaftStore
  /**
   * Answers the requests that it has, hands its leadership over, and frees port and folder. Until then the member keeps the process alive.
   * First it waits a minute for operations on `store`, another for their inner calls; not for locks or other clients: stop it last.
   */
  stop(): Promise<void>
}

/**
 * Starts a server inside this process: the same as `alonce serve`. It resolves when the server answers: at a first start with
 * `members`, once all of them have been started.
 *
 * @example
 * const node = await startRaftNode({ data: './alonce-data' })
 * process.on('SIGTERM', async () => {
 *   await drain() // your own: takes no more work, and waits for what is running
 *   await releaseAll(node.store)
 *   await node.stop()
 * })
 *
 * @throws AlonceError `CONFIG_INVALID`; `STORE_UNAVAILABLE` if folder or port are in use, or the disk fails; `STORE_SCHEMA` if the files
 * can't be used. If `signal` ends the wait, its reason
 */
export async function startRaftNode(options: RaftNodeOptions = {}): Promise<EmbeddedNode> {
  const settings = serverSettings(options)
  const { onEvent = warn, worker = true, signal } = options
  // I37: whatever the listener does, the member goes on.
  const report = (event: ServerEvent): void => void (async () => onEvent(event))().catch(() => warn(event))
  const start = worker ? startWorker : (await import('./server.ts')).startServer
  signal?.throwIfAborted()
  const { address, stop: stopServer } = await start(settings, report, signal).catch((error) => {
    throw signal?.aborted ? signal.reason : error
  })
  const tls = settings.tls && { ca: await readFile(settings.tls.ca, 'utf8') }
  const store = raftStore({ servers: [address], secret: settings.clientSecret, tls })
  const stop = closerOf(store, stopServer)
  return { address, store, stop, [Symbol.asyncDispose]: stop }
}

function warn({ event, message }: ServerEvent): void {
  if (event !== 'leader') emitWarning(message, { type: 'AlonceWarning', code: 'ALONCE_SERVER' })
}

async function startWorker(
  settings: ServerSettings,
  report: (event: ServerEvent) => void,
  signal: AbortSignal | undefined,
): Promise<Pick<RunningServer, 'address' | 'stop'>> {
  const { url = '' } = import.meta
  if (!/\/lib\/server\/index\.[jt]s$/.test(url))
    throw configInvalid('worker', 'needs a file that a bundle lacks. Leave alonce out of the bundle, or set it to false.')
  // Without the application's flags and preloaded modules.
  const worker = new Worker(new URL(`./worker${url.slice(-3)}`, url), { workerData: settings, execArgv: [], env: {} })
  const exited = once(worker, 'exit').then(
    () => undefined,
    (error: Error) => report({ event: 'failed', message: `The server's thread has ended: ${error.message}` }),
  )
  const abort = (): void => worker.postMessage('abort')
  signal?.addEventListener('abort', abort)
  const address = await new Promise<string>((resolve, reject) => {
    worker.on('error', reject)
    worker.on('message', (message: WorkerMessage) => {
      if ('event' in message) report(message)
      else if ('address' in message) resolve(message.address)
      else reject(new AlonceError(message.code, message.message, { option: message.option }))
    })
  }).finally(() => signal?.removeEventListener('abort', abort))
  const stop = (): Promise<void> => {
    worker.postMessage('stop')
    return exited
  }
  return { address, stop }
}
