import { DAY_MS } from '../../records/time.ts'
import { type Case, RETAIN_MS, resultOf, type Trial } from './trial.ts'

/** Longer than the lives that people give their rows by habit. */
const lifeOf = ({ a }: Trial): number => Math.min(100 * DAY_MS, a.store.capabilities.maxRetainMs ?? Number.POSITIVE_INFINITY)

/** Each write sets anew when its record may be deleted. In both cases an earlier write has set an earlier time. */
export const purgingCases: readonly Case[] = [
  {
    title: 'V7 a hold stays, though its record was once to be purged',
    needs: ['time'],
    run: async (t) => {
      await t.started('A')
      await t.advance(RETAIN_MS)
      await t.started('B', { hold: true })
      await t.advance(lifeOf(t))
      await t.refused(t.once, [[t.begin('C'), 'in-progress']])
    },
  },
  {
    title: 'V7 a result stays for a retention of months',
    needs: ['time'],
    run: async (t) => {
      await t.started('A')
      await t.send({ type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: lifeOf(t) })
      await t.advance(0.9 * lifeOf(t))
      await t.refused(t.once, [[t.begin('B'), 'completed']])
    },
  },
]
