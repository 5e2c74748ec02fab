import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { isMainThread, Worker } from 'node:worker_threads'
import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'

/** Makes Alonce warn several times, once nobody reads its standard error any more. */
if (isMainThread) await once(process.stdin.resume(), 'end')
// As Node does for each worker thread.
if (process.argv[2] === 'pipe') new PassThrough().pipe(process.stderr)
const onEvent = process.argv[2] === 'hook' ? () => Promise.reject(new Error('The log’s disk is full')) : undefined
const options = { store: memoryStore(), operation: 'pay', key: undefined, onMissingKey: 'run-unprotected', onEvent } as const
if (process.argv[2] === 'worker') {
  // The remedy of docs/reference/limits.md.
  process.stderr.on('error', () => undefined)
  await once(new Worker(import.meta.filename), 'exit')
} else for (let warnings = 0; warnings < 5; warnings++) await withIdempotency(options, () => turn())
if (isMainThread) console.log('alive')
