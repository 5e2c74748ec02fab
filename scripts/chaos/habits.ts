import { type AlonceEvent, acquireLock, type RecordKey, type Store, withIdempotency } from '../../lib/index.ts'
import type { SeededRandom } from '../../test/simulation/random.ts'
import type { Beliefs } from './beliefs.ts'
import { LONGEST_LEASE_MS } from './build.ts'
import type { History } from './history.ts'
import type { Run } from './run.ts'

export interface Client {
  readonly run: Run
  readonly store: Store
  readonly random: SeededRandom
  readonly beliefs: Beliefs
  readonly history: History
}

/** One action of a client. `owner` is new each time. */
export type Habit = (client: Client, owner: string) => Promise<unknown>

const leaseMs = 600
const retainMs = 1000
const ignore = (): void => undefined
const plainKey = (kind: string, random: SeededRandom): RecordKey => `${kind}/plain-${random.below(2)}` as RecordKey

/** Some release, some vanish, and some go on after their lease has ended. */
export const lockByCommands: Habit = async ({ run, store, random, beliefs }, owner) => {
  const [key, askedAt] = [plainKey('lock', random), run.now]
  const reply = await store.execute({ type: 'lock.acquire', key, owner, leaseMs })
  if (reply.outcome !== 'acquired') return
  const { fence } = reply
  const hold = { key, owner, fence, askedAt, grantedAt: run.now, believedUntil: askedAt + leaseMs }
  const releases = random.happens(0.7)
  try {
    while (random.happens(0.5)) {
      await run.pause(random.happens(0.2) ? 1.5 * leaseMs : 50)
      const until = run.now + leaseMs
      const { outcome } = await store.execute({ type: 'lock.renew', key, owner, fence, leaseMs })
      if (outcome === 'renewed') hold.believedUntil = until
    }
    if (releases) hold.believedUntil = Math.min(hold.believedUntil, run.now)
  } finally {
    beliefs.held(hold)
  }
  if (releases) await store.execute({ type: 'lock.release', key, owner })
}

export const operateByCommands: Habit = async ({ run, store, random }, owner) => {
  const key = plainKey('once', random)
  const { outcome } = await store.execute({ type: 'once.begin', key, owner, leaseMs, retainMs })
  if (outcome !== 'started') return
  if (random.happens(0.2)) await run.pause(1.5 * leaseMs)
  if (random.happens(0.3)) await store.execute({ type: 'once.extend', key, owner, leaseMs })
  const result = { form: 'value', codec: 'text', body: Buffer.from(owner) } as const
  if (random.happens(0.6)) await store.execute({ type: 'once.complete', key, owner, result, retainMs })
  if (random.happens(0.5)) await store.execute({ type: 'once.abandon', key, owner })
}

export const read: Habit = ({ store, random }) => store.read(plainKey(random.pick(['lock', 'once']), random))

/** Through the library: it waits in the queue, and renews by itself. */
export const lock: Habit = async ({ run, store, random, beliefs }) => {
  const [key, askedAt] = ['queue', run.now]
  const held = await acquireLock({ store, key, leaseMs: LONGEST_LEASE_MS, waitMs: 5000, fair: true, onEvent: ignore })
  const grantedAt = run.now
  const until = grantedAt + (random.happens(0.05) ? 1.5 * LONGEST_LEASE_MS : 100)
  let believedUntil = grantedAt
  for (let now = grantedAt; believedUntil < until && held.remainingMs() > 0; now = run.now) {
    believedUntil = now
    await run.pause(50)
  }
  beliefs.held({ key, owner: held.owner, fence: held.fence, askedAt, grantedAt, believedUntil })
  await held.release()
}

/** Through the library: all who pay ask for the same new payment, or for an old one again. */
export const pay: Habit = async ({ run, store, random, beliefs, history }, owner) => {
  const { restores } = history
  const key = random.happens(0.7) ? beliefs.payments : random.below(beliefs.payments)
  const events = new Set<string>()
  const options = {
    store,
    operation: 'pay',
    key: `order-${key}`,
    leaseMs: LONGEST_LEASE_MS,
    retainMs: 86_400_000,
    onEvent: ({ event }: AlonceEvent) => void events.add(event),
  }
  const receipt = await withIdempotency(options, () => run.pause(random.below(30)).then(() => owner))
  // The caller has been warned that its result may not be stored.
  if (events.has('completion-failed')) return
  // A restore forgets payments. `History` knows which.
  if (restores === history.restores) beliefs.paid(`${key} after ${restores} restores`, receipt)
}
