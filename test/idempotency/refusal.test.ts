import { type Operation, withIdempotency, withLock } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { LEASE, type Stage, stage, work } from '../scenarios/idempotency/stage.ts'
import { backends } from '../support/backends.ts'

type Pay = (operation: Operation, s: Stage) => Promise<string>

const HELD = { operation: 'pay', onCrash: 'hold', leaseMs: LEASE, isRefusal: (result: string) => result === 'no' } as const
const STORING = { onCrash: 'retry', onError: 'store' }

const END_OF_RETRIES = Object.assign(new Error('declined'), { name: 'AbortError', originalError: new Error('declined') })

const catchAll =
  (answer: string, error: object = new Error('socket hang up')): Pay =>
  ({ checkpoint }) =>
    checkpoint('charge', () => Promise.reject(error)).catch(() => answer)

const besideStep: Pay = async ({ checkpoint }) => {
  checkpoint('charge', () => new Promise(() => undefined)).catch(String)
  return 'no'
}

const afterTimeout: Pay = (_, { world }) => sleep(world.client().timer, 2000).then(() => 'no')

const declined = () => Promise.reject(new Error('declined'))
const timedOut: Pay = () => Promise.reject(new DOMException('no answer', 'TimeoutError'))
const wrappedAbort: Pay = () => Promise.reject(new Error('fetch failed', { cause: new DOMException('', 'AbortError') }))

/** The function gives up waiting, and the charge goes through. */
const impatient: Pay = ({ checkpoint }, { world }) => {
  const charge = checkpoint('charge', () => sleep(world.client().timer, 100).then(() => 'charged'))
  return Promise.race([charge, Promise.reject(new Error('took too long'))])
}

const givenUp: Pay = (operation, s) => impatient(operation, s).catch(() => 'no')

const locked =
  (pay: Pay, key = 'account'): Pay =>
  (operation, s) =>
    withLock({ store: s.actor().store, key }, () => pay(operation, s))

/** The outer lock's function gives up, while that of the inner one waits for its step. */
const besideLock: Pay = async (operation, s) => {
  const { promise: begun, resolve } = Promise.withResolvers<string>()
  const charge: Pay = ({ checkpoint }) =>
    checkpoint('charge', () => {
      resolve('no')
      return sleep(s.world.client().timer, 100).then(() => 'charged')
    })
  return Promise.race([begun, locked(charge, 'card')(operation, s)])
}

const failedAfterTimeout: Pay = (operation, s) => afterTimeout(operation, s).then(() => Promise.reject(new Error('cancelled')))

const booked =
  (answer: string): Pay =>
  async (operation, s) =>
    operation.transact([], await catchAll(answer)(operation, s))

const bookedBesideStep: Pay = async ({ checkpoint, transact }) => {
  const { promise: charged, resolve } = Promise.withResolvers<void>()
  const charge = checkpoint('charge', () => charged).catch(String)
  await transact([], 'no')
  resolve()
  return charge.then(() => 'no')
}

const bookedAsStepEnds: Pay = async ({ checkpoint, transact }) => {
  const booked = Promise.withResolvers<unknown>()
  checkpoint('charge', () => booked.promise).catch(String)
  const booking = transact([], 'no')
  booked.resolve('charged')
  return booking
}

const bookedAndThrown: Pay = (operation, s) => booked('no')(operation, s).then(declined)

describe.each(backends)('the event refused-in-doubt, on $name', (backend) => {
  /** The reasons that two payments were reported with. Each must have stored what its function has said. */
  async function reported(pay: Pay, options: object = {}): Promise<unknown[]> {
    const s = await stage(backend)
    const { store, onEvent, named } = s.actor()
    for (const key of ['p1', 'p2']) {
      const call = withIdempotency({ ...HELD, store, onEvent, key, label: key, ...options }, (operation) => pay(operation, s))
      await s.world.run(call.catch(String))
      expect(await s.record('pay', key)).toMatchObject({ status: 'completed' })
    }
    return named('refused-in-doubt').map(({ label, reason }) => `${label} ${reason}`)
  }

  test.each([
    ['after a step’s error that is held', catchAll('no'), {}, 'unknown'],
    ['after a 502 that was a ledger’s 402', catchAll('no', { status: 502, response: { status: 402 } }), {}, 'unknown'],
    [
      'after an abort that a client has made a 402',
      catchAll('no', { status: 402, cause: { name: 'AbortError' } }),
      {},
      'unknown',
    ],
    ['beside a step', besideStep, {}, 'still-running'],
    ['after the signal has aborted', afterTimeout, { timeoutMs: 1000 }, 'aborted'],
    ['that is a stored time-out', timedOut, STORING, 'aborted'],
    ['that is a stored abort within a client’s error', wrappedAbort, STORING, 'aborted'],
    ['beside a step that a lock waits for', locked(givenUp), {}, 'still-running'],
    ['beside a step that an outer lock waits for', locked(besideLock), {}, 'still-running'],
    ['that is thrown beside a step that a lock waits for', locked(impatient), STORING, 'still-running'],
    ['that isRefusal fails on', catchAll('no'), { isRefusal: () => expect.unreachable() }, 'unknown'],
    ['that is thrown beside a step', impatient, STORING, 'still-running'],
    ['that is thrown beside a step, under a hold', impatient, { onError: 'store' }, 'still-running'],
    ['that is thrown after the signal has aborted', failedAfterTimeout, { ...STORING, timeoutMs: 1000 }, 'aborted'],
  ])('tells of each refusal %s', async (_when, pay, options, reason) => {
    using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
    expect(await reported(pay, options)).toEqual([`p1 ${reason}`, `p2 ${reason}`])
  })

  test.each([
    ['a success', catchAll('yes'), {}],
    ['a refusal that a step has returned', (({ checkpoint }) => checkpoint('charge', () => 'no')) as Pay, {}],
    ['a step’s error that onError calls final', catchAll('no'), { onError: 'store' }],
    ['a step’s 402', catchAll('no', { statusCode: 402 }), {}],
    ['a step’s 402 from ky', catchAll('no', { response: { status: 402 } }), {}],
    ['a step’s 402 from got', catchAll('no', { response: { statusCode: 402 } }), {}],
    [
      'a step’s 402 that has ended p-retry',
      catchAll('no', { ...END_OF_RETRIES, message: '', originalError: { message: '', status: 402 } }),
      {},
    ],
    ['a refusal after a step under a lock', locked(({ checkpoint }) => checkpoint('charge', () => 'no')), {}],
    ['a stored decline of a step under a lock', locked(({ checkpoint }) => checkpoint('charge', declined)), STORING],
    ['a stored decline', declined, STORING],
    ['a stored decline of a step', ({ checkpoint }: Operation) => checkpoint('charge', declined), STORING],
    [
      'a stored decline of a step, under a hold',
      ({ checkpoint }: Operation) => checkpoint('charge', declined),
      { onError: 'store' },
    ],
    ['a stored decline that has ended p-retry', () => Promise.reject(END_OF_RETRIES), STORING],
    ['an operation without a hold', besideStep, { onCrash: 'retry' }],
  ])('is silent about %s', async (_what, pay, options) => {
    expect(await reported(pay, options)).toEqual([])
  })

  if (backend.name.startsWith('dynamodb'))
    test.each([
      ['a refusal', booked('no'), ['p1 unknown', 'p2 unknown']],
      ['a refusal, and throws', bookedAndThrown, ['p1 unknown', 'p2 unknown']],
      ['a refusal beside a step, and waits for that', bookedBesideStep, ['p1 still-running', 'p2 still-running']],
      ['a refusal, and its step ends meanwhile', bookedAsStepEnds, ['p1 still-running', 'p2 still-running']],
      ['a success', booked('yes'), []],
    ])('of a function that books %s', async (_what, pay, expected) => {
      using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
      expect(await reported(pay)).toEqual(expected)
    })

  if (backend.name.startsWith('dynamodb'))
    test('comes before the transaction is sent: its answer may be lost, or the process killed', async () => {
      const s = await stage(backend)
      const { store, onEvent, events } = s.actor()
      await s.world.run(withIdempotency({ ...HELD, store, onEvent, key: 'p1' }, (operation) => booked('no')(operation, s)))
      expect(events.map(({ event }) => event)).toEqual(['started', 'refused-in-doubt', 'completed'])
    })

  test.each([
    ['returned', () => 'no'],
    ['thrown', () => Promise.reject(new RangeError('no'))],
  ])('tells of a refusal that is %s after a step whose value could not be stored', async (_how, refuse) => {
    const s = await stage(backend)
    const { store, onEvent, named } = s.actor()
    const onError = (error: unknown) => (error instanceof RangeError ? 'store' : 'retry')
    const pay = () =>
      withIdempotency({ ...HELD, store, onEvent, key: 'p1', onError }, ({ checkpoint }) =>
        checkpoint('charge', () => new Map([[1, 2]])).then(() => Promise.reject(new Error('out of stock')), refuse),
      ).catch(({ message }) => message)
    expect([await s.world.run(pay()), await s.world.run(pay())]).toEqual(['out of stock', 'no'])
    expect(named('refused-in-doubt')).toMatchObject([{ reason: 'unreadable' }])
  })

  test.each([
    ['a time-out of its look-up', new DOMException('no answer', 'TimeoutError'), ['aborted']],
    ['a decline', new Error('declined'), []],
  ])('of a reconcile function that makes %s final', async (_what, error, expected) => {
    const s = await stage(backend)
    const { store, onEvent, named } = s.actor()
    const options = { ...HELD, store, onEvent, key: 'p1', onCrash: { reconcile: () => ({ error }) } }
    const pay = () => withIdempotency(options, () => 'yes').catch(String)
    await s.world.run(withIdempotency({ ...options, onError: () => 'hold' }, declined).catch(String))
    await s.world.advance(2 * LEASE)
    expect(await s.world.run(pay())).toBe(String(error))
    expect(named('refused-in-doubt').map(({ reason }) => reason)).toEqual(expected)
  })

  test('does not end the lease of a late success by asking: its owner may still complete (V7)', async () => {
    const s = await stage(backend)
    const { store, onEvent, client, events } = s.actor()
    const job = work()
    const call = withIdempotency({ ...HELD, store, onEvent, key: 'p1' }, job.run)
    await s.world.run(job.begun)
    await client.suspend(LEASE)
    job.finish('yes')
    await s.world.run(call)
    expect(events.map(({ event }) => event)).toEqual(['started', 'completed'])
  })

  test('prints a line without onEvent', async () => {
    using printed = vi.spyOn(console, 'warn').mockReturnValue()
    await reported(catchAll('no'), { onEvent: undefined })
    expect(printed.mock.calls.map(([line]) => JSON.parse(line))).toMatchObject([
      { alonce: 'refused-in-doubt', label: 'p1' },
      { alonce: 'refused-in-doubt', label: 'p2' },
    ])
  })
})
