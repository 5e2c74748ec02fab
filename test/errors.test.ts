import { runInNewContext } from 'node:vm'
import { describe, expect, expectTypeOf, test, vi } from 'vitest'
import { readable } from '../lib/check.ts'
import { AlonceError, InvariantError, invariant, isAlonceError } from '../lib/errors.ts'

describe('errors', () => {
  test('are not known again from another thread, or within another error, as the guide to keys says', () => {
    const busy = new AlonceError('IN_PROGRESS', 'busy')
    const carriers = [structuredClone(busy), new AggregateError([busy]), new SuppressedError(new Error('disposal'), busy)]
    expect(carriers.filter((error) => isAlonceError(error))).toEqual([])
  })

  test('carry what an HTTP framework needs: status, whether to show the message, when to come back', () => {
    const held = new AlonceError('LOCK_HELD', 'held', { retryAfterMs: 1500 })
    expect(held).toMatchObject({ statusCode: 409, expose: true, headers: { 'Retry-After': '2' }, retryAfterMs: 1500 })
    expect(new AlonceError('IN_PROGRESS', 'busy', { retryAfterMs: 0 }).headers).toEqual({ 'Retry-After': '1' })
    expect(new AlonceError('FINGERPRINT_MISMATCH', 'other')).toMatchObject({ statusCode: 422, expose: true, headers: {} })
    expect(new AlonceError('STORE_DENIED', 'no')).toMatchObject({ statusCode: 500, expose: false })
  })

  test('have a name for each code, which Step Functions and log filters tell them apart by', () => {
    expect(new AlonceError('IN_PROGRESS', 'busy').name).toBe('AlonceInProgress')
    expect(new AlonceError('LOCK_HELD', 'held').name).toBe('AlonceLockHeld')
    expect(String(new AlonceError('STORE_UNAVAILABLE', 'gone'))).toBe('AlonceStoreUnavailable: gone')
  })

  test('are not what merely claims to have every member', () => {
    expect(isAlonceError(new Proxy({}, { has: () => true }))).toBe(false)
  })

  test('are told from a text where the global Error was replaced, as by zone.js', () => {
    vi.stubGlobal('Error', class ZoneAwareError {})
    const isOne = readable(() => isAlonceError('declined'))
    vi.unstubAllGlobals()
    expect(isOne).toBe(false)
  })

  test('remain possible for the compiler after a no for one code: another code is no decline', () => {
    const error = new AlonceError('STORE_UNAVAILABLE', 'gone') as AlonceError | 'declined'
    if (isAlonceError(error, 'IN_PROGRESS')) expect.unreachable()
    expectTypeOf(error).toEqualTypeOf<AlonceError | 'declined'>()
    if (!isAlonceError(error)) expectTypeOf(error).toEqualTypeOf<'declined'>()
  })

  test('are recognised from another realm, whose Error is not ours', () => {
    const foreign: unknown = runInNewContext(
      "Object.assign(new Error(), { code: 'LOCK_HELD', [Symbol.for('alonce.error')]: true })",
    )
    expect(isAlonceError(foreign, 'LOCK_HELD')).toBe(true)
  })

  test('are recognised across two copies of this library, and not by the codes of others', async () => {
    const copy: typeof import('../lib/errors.ts') = await import('../lib/errors.ts?copy' as string)
    const foreign = new copy.AlonceError('LOCK_HELD', 'held')
    expect(foreign).not.toBeInstanceOf(AlonceError)
    expect(isAlonceError(foreign, 'LOCK_HELD')).toBe(true)
    expect(isAlonceError(foreign, 'LEASE_LOST')).toBe(false)
    // A domain error of the user's may have such a code, or such a name.
    expect(isAlonceError(Object.assign(new Error('x'), { code: 'IN_PROGRESS', name: 'AlonceInProgress' }))).toBe(false)
    expect(isAlonceError(new Error('x'))).toBe(false)
    expect(isAlonceError({ code: 'LOCK_HELD' })).toBe(false)
  })

  test('are recognised by a filter that passes more: an index, or the payment of a circuit breaker', () => {
    const filter: (error: unknown) => boolean = isAlonceError
    const busy = new AlonceError('IN_PROGRESS', 'busy')
    expect([new Error('declined'), busy].filter(filter)).toEqual([busy])
    expect(Reflect.apply(filter, undefined, [busy, { cents: 5 }])).toBe(true)
    // A misspelt code, or a list of them, must not swallow every error.
    for (const code of ['LOCKHELD', ['LOCK_HELD']]) expect(isAlonceError(busy, code as never)).toBe(false)
  })

  test('are recognised by any code of a list', () => {
    expect(isAlonceError(new AlonceError('IN_PROGRESS', 'busy'), ['LOCK_HELD', 'IN_PROGRESS'])).toBe(true)
  })

  test('keep their cause', () => {
    const cause = new Error('socket hang up')
    expect(new AlonceError('STORE_UNAVAILABLE', 'gone', { cause }).cause).toBe(cause)
    expect('cause' in new AlonceError('STORE_UNAVAILABLE', 'gone')).toBe(false)
  })

  test('a broken invariant stops the program with the numbers in the message', () => {
    expect(() => invariant(true, () => 'never read')).not.toThrow()
    expect(() => invariant(false, () => 'fence 3 after 4')).toThrow(InvariantError)
    expect(() => invariant(false, () => 'fence 3 after 4')).toThrow('fence 3 after 4')
  })
})
