import { type CrashedAttempt, withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { backends } from '../../support/backends.ts'
import { type Actor, outcome, stage } from '../idempotency/stage.ts'

describe.each(backends)(
  'I59 reconcile on $name is asked about the attempt that ran, not about one that only asked',
  (backend) => {
    test.each(['said "hold"', 'got no answer to its begin', 'threw within reconcile'] as const)(
      'after a caller that %s',
      async (why) => {
        const s = await stage(backend)
        const [a, b, c] = [await s.actorAtWork(), await s.actorAtWork(), await s.actorAtWork()]
        /** The provider's list of charges: we gave it the fence as a reference. */
        const charges: number[] = []
        let isProviderUp = why === 'got no answer to its begin'
        const reconcile = ({ fence }: CrashedAttempt) => {
          if (!isProviderUp && why === 'threw within reconcile') throw new Error('the provider does not answer')
          if (!isProviderUp) return 'hold' as const
          return charges.includes(fence) ? { result: 'was charged' } : ('retry' as const)
        }
        const options = (actor: Actor) =>
          ({ store: actor.store, operation: 'charge', key: 'p1', leaseMs: 5000, onCrash: { reconcile } }) as const
        void outcome(
          withIdempotency(options(a), ({ fence }) => {
            charges.push(fence)
            return new Promise(() => undefined)
          }),
        )
        await s.world.advance(100)
        a.client.kill()
        await s.world.advance(12_000)
        if (why === 'got no answer to its begin') b.wire.inject('drop-answer', 'once.begin', 100)
        const second = await s.world.run(outcome(withIdempotency(options(b), async ({ fence }) => charges.push(fence))))
        expect(second).toHaveProperty('error')
        expect(charges).toHaveLength(1)
        isProviderUp = true
        await s.world.advance(12_000)
        const third = await s.world.run(outcome(withIdempotency(options(c), async ({ fence }) => charges.push(fence))))
        expect({ third, charges: charges.length }).toEqual({ third: { value: 'was charged' }, charges: 1 })
      },
    )
  },
)
