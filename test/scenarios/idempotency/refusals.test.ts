import { currentOperation } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import { backends } from '../../support/backends.ts'
import { entrances, type Options } from './entrances.ts'
import { type Actor, GRACE, LEASE, outcome, stage, work } from './stage.ts'

const PAYMENT = { id: 'p1' }
const UNCERTAIN = { error: { code: 'OUTCOME_UNCERTAIN' } }

const options = ({ store }: Actor): Options => ({
  store,
  operation: 'charge',
  key: ({ id }) => id,
  leaseMs: LEASE,
  isRefusal: (result) => result === 'declined',
})

const inOutage = (actor: Actor, result: string) => () => {
  actor.wire.cut()
  return result
}

describe.each(backends)('a refusal that is returned, on $name', (backend) => {
  describe.each(entrances)('through $name', ({ wrap }) => {
    test('V6 comes out once the store has it, and is replayed', async () => {
      const s = await stage(backend)
      const pay = (result: string) => s.world.run(wrap(() => result, options(s.actor()))(PAYMENT))
      expect([await pay('declined'), await pay('charged')]).toEqual(['declined', 'declined'])
    })

    test.each([
      ['declined', UNCERTAIN],
      ['charged', { value: 'charged' }],
    ])('V6 while the store is away, the caller of "%s" gets %j', async (result, expected) => {
      const s = await stage(backend)
      const a = s.actor()
      expect(await s.world.run(outcome(wrap(inOutage(a, result), options(a))(PAYMENT)))).toMatchObject(expected)
    })
  })

  const { wrap } = entrances[0] as (typeof entrances)[number]

  test.each([
    ['charged', 'there', { value: 'charged' }],
    ['declined', 'there', { value: 'declined' }],
    ['charged', 'away', UNCERTAIN],
  ])('I1 after a newer attempt has %s, and the store is %s, a zombie’s caller gets %j', async (newer, store, expected) => {
    const s = await stage(backend)
    const [a, job] = [s.actor(), work()]
    const call = outcome(wrap(job.run as () => unknown, options(a))(PAYMENT))
    await s.world.run(job.begun)
    a.client.freeze()
    await s.world.advance(LEASE + GRACE)
    await s.world.run(wrap(() => newer, options(s.actor()))(PAYMENT))
    if (store === 'away') a.wire.cut()
    a.client.thaw()
    job.finish('declined')
    expect(await s.world.run(call)).toMatchObject(expected)
  })

  test.each(['retry', 'hold'] as const)('one that storeWhen refuses comes out, with onCrash "%s"', async (onCrash) => {
    const s = await stage(backend)
    const pay = wrap(() => 'declined', { ...options(s.actor()), onCrash, storeWhen: () => false })
    expect(await s.world.run(pay(PAYMENT))).toBe('declined')
  })

  test('so does one of a run that is unprotected', async () => {
    const s = await stage(backend)
    const a = s.actor()
    a.wire.cut()
    const pay = wrap(() => 'declined', { ...options(a), onStoreUnavailable: 'run-unprotected' })
    expect(await s.world.run(pay(PAYMENT))).toBe('declined')
  })

  test('under a hold, one after a refund is final, whatever step has failed: another attempt would ship', async () => {
    using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const s = await stage(backend)
    const run = async () => {
      const { checkpoint } = currentOperation()
      await checkpoint('ship', () => Promise.reject(new Error('sold out'))).catch(() => checkpoint('refund', () => 'refunded'))
      return checkpoint('mail', () => Promise.reject(new Error('socket hang up'))).catch(() => 'declined')
    }
    const pay = (fn: () => unknown) => s.world.run(wrap(fn, { ...options(s.actor()), onCrash: 'hold' })(PAYMENT))
    expect([await pay(run), await pay(() => 'shipped')]).toEqual(['declined', 'declined'])
  })

  test('V6 a method that has lost its object does not say no', async () => {
    using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const s = await stage(backend)
    const a = s.actor()
    const gateway = {
      no: 'declined',
      isDecline(result: unknown) {
        return result === this.no
      },
    }
    const pay = wrap(inOutage(a, 'declined'), { ...options(a), isRefusal: gateway.isDecline })
    expect(await s.world.run(outcome(pay(PAYMENT)))).toMatchObject(UNCERTAIN)
  })

  test('V6 the result of reconcile is asked about too', async () => {
    const s = await stage(backend)
    const b = s.actor()
    const failing = wrap(() => Promise.reject(new Error('hang up')), { ...options(s.actor()), onCrash: 'hold' })
    await s.world.run(outcome(failing(PAYMENT)))
    await s.world.advance(LEASE + GRACE)
    const reconcile = () => ({ result: inOutage(b, 'declined')() })
    const pay = wrap(() => 'charged', { ...options(b), onCrash: { reconcile } })
    expect(await s.world.run(outcome(pay(PAYMENT)))).toMatchObject(UNCERTAIN)
  })

  test('V6 an isRefusal that throws says yes, and a warning tells', async () => {
    using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const s = await stage(backend)
    const a = s.actor()
    const isRefusal = (): never => {
      throw new TypeError(`no status on ${backend.name}`)
    }
    const pay = wrap(inOutage(a, 'declined'), { ...options(a), isRefusal })
    expect(await s.world.run(outcome(pay(PAYMENT)))).toMatchObject(UNCERTAIN)
    expect(warned.mock.calls.join()).toContain('isRefusal')
  })
})
