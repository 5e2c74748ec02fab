/** A job that fails while a part of it never settles, as after the `clear()` of a queue. Prints what its caller is told. */
import { currentOperation, makeIdempotent, makeLocked } from 'alonce'
import { memoryStore } from 'alonce/memory'

const store = memoryStore()
const never = (): Promise<never> => new Promise(() => undefined)
const failing = (): Promise<never> => Promise.reject(new Error('the bank has answered 503'))
const steps = (): Promise<unknown> =>
  Promise.all([currentOperation().checkpoint('ann', never), currentOperation().checkpoint('bob', failing)])
/** Its timer does not keep the process alive either. */
const late = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 300).unref())

const JOBS: { readonly [name: string]: () => unknown } = {
  steps,
  'steps under a lock': makeLocked(steps, { store, key: 'payouts' }),
  'an array of promises': () => [failing(), late()],
}

const job = JOBS[process.argv[2] ?? ''] ?? never
const options = { store, operation: 'payouts', key: () => 'monday', timeoutMs: 1000, onEvent: () => undefined }
// Not at the top level: Node would notice that it never settles.
makeIdempotent(job, options)().catch((error) => console.log(error.message))
