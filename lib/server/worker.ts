import { parentPort, workerData } from 'node:worker_threads'
import { type AlonceError, isAlonceError } from '../errors.ts'
import type { ServerEvent, ServerSettings } from './options.ts'
import { startServer } from './server.ts'

/** What the thread of `startRaftNode` tells its parent. An error would lose its code on the way. */
export type WorkerMessage = ServerEvent | { readonly address: string } | Pick<AlonceError, 'code' | 'message' | 'option'>

const tell = (message: WorkerMessage): void => parentPort?.postMessage(message)

const waiting = new AbortController()
parentPort?.on('message', () => waiting.abort()).unref()

try {
  const server = await startServer(workerData as ServerSettings, tell, waiting.signal)
  parentPort?.on('message', (order) => order === 'stop' && server.stop())
  tell({ address: server.address })
} catch (error) {
  if (!isAlonceError(error)) throw error
  tell({ code: error.code, message: error.message, option: error.option })
}
