import { randomBytes } from 'node:crypto'
import { currentOperation, withIdempotency } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test } from 'vitest'
import { DAY_MS } from '../../../lib/records/time.ts'
import { backends } from '../../support/backends.ts'
import { outcome, stage } from './stage.ts'

const YEAR_MS = 365 * DAY_MS

describe.each(backends)('retainMs: Infinity on $name', (backend) => {
  async function wallet(onCrash: 'retry' | 'hold' = 'retry') {
    const s = await stage(backend)
    const { store, wire, onEvent } = s.actor()
    const options = { store, onEvent, operation: 'withdraw', key: 'k1', retainMs: Infinity, onCrash, onError: 'retry' } as const
    const withdraw = (cents: number, fn: () => unknown) =>
      s.world.run(outcome(withIdempotency({ ...options, fingerprint: () => cents }, fn)))
    // Most of these stores purge by the real clock, or not at all.
    const yearsLeft = async () => Math.round((((await s.record('withdraw', 'k1'))?.purgeAtMs ?? 0) - s.world.now) / YEAR_MS)
    return { world: s.world, wire, withdraw, yearsLeft }
  }
  const mismatch = { error: { code: 'FINGERPRINT_MISMATCH' } }

  test('I43 an old key gets its old result, and nothing for another payload', async () => {
    const { world, withdraw, yearsLeft } = await wallet()
    const receipt = randomBytes(2000).toString('hex')
    expect(await withdraw(100, () => receipt)).toEqual({ value: receipt })
    expect(await yearsLeft()).toBe(100)
    await world.advance(2 * YEAR_MS)
    expect(await withdraw(100, () => 'paid again')).toEqual({ value: receipt })
    expect(await withdraw(100_000, () => 'paid more')).toMatchObject(mismatch)
  })

  test.each(['retry', 'hold'] as const)(
    'I60 a failed attempt keeps its payload and its steps, with onCrash %s',
    async (onCrash) => {
      const { world, withdraw, yearsLeft } = await wallet(onCrash)
      const debit = (id: string) => currentOperation().checkpoint('debit', () => id)
      await withdraw(100, () => debit('first').then(() => Promise.reject(new Error('the bank is closed'))))
      expect(await yearsLeft()).toBe(100)
      await world.advance(2 * YEAR_MS)
      expect(await withdraw(100_000, () => debit('larger'))).toMatchObject(mismatch)
      expect(await withdraw(100, () => debit('second'))).toEqual({ value: 'first' })
    },
  )

  test('I60 a begin that is taken back does not shorten it', async () => {
    const { wire, withdraw, yearsLeft } = await wallet('hold')
    await withdraw(100, () => Promise.reject(new Error('the bank is closed')))
    wire.inject('drop-answer', 'once.begin', 1000)
    await withdraw(100, () => Promise.reject(new Error('still closed')))
    expect(await yearsLeft()).toBe(100)
  })
})

test('I46 a batch refuses the null that JSON makes of Infinity, and does not take its default', () => {
  const options = { store: memoryStore(), operation: 'pay', key: () => 1, retainMs: null as never }
  expect(() => idempotentBatch(async () => undefined, options)).toThrow('"retainMs"')
})
