import { type Operation, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'
import { jsonCodec } from '../../lib/idempotency/result-encoding.ts'

// As the loser of a race with a time-out would: the customer is charged, and the result says "cancelled".
test.each([
  ['encoded', 'by itself', 'hold'],
  ['encoded', 'within another', 'hold'],
  ['uploaded', 'by itself', 'hold'],
  ['uploaded', 'within another', 'hold'],
  ['uploaded', 'within another', 'retry'],
] as const)('I52 no step begins while the result is %s: %s, under %s', async (moment, where, onUnstorable) => {
  const [store, charge, reached] = [memoryStore(), vi.fn(), Promise.withResolvers<void>()]
  let late: Promise<unknown> | undefined
  const pass = async (passed: string): Promise<void> => {
    if (passed !== moment) return
    reached.resolve()
    await late
  }
  const execute = store.execute.bind(store)
  vi.spyOn(store, 'execute').mockImplementation(async (command, options) => {
    options?.onUpload?.(true)
    if (command.type === 'once.complete') await pass('uploaded')
    options?.onUpload?.(false)
    return execute(command, options)
  })
  const codec = { ...jsonCodec, id: 'slow', encode: (value: unknown) => pass('encoded').then(() => jsonCodec.encode(value)) }
  await withIdempotency({ store, operation: 'pay', key: 1, codec, onUnstorable }, ({ checkpoint }: Operation) => {
    const work = () => reached.promise.then(() => checkpoint('charge', charge))
    late = (where === 'by itself' ? work() : checkpoint('order', work)).catch(({ code }) => code)
    return 'cancelled'
  })
  expect(charge).not.toHaveBeenCalled()
  expect(await late).toBe('LEASE_ENDED')
})

test('I52 but a step under way comes to its end where the result can’t be stored, and the next call runs', async () => {
  const [book, reached] = [vi.fn(), Promise.withResolvers<void>()]
  let order: Promise<unknown> | undefined
  const encode = async (): Promise<never> => {
    reached.resolve()
    await order
    throw new Error('too large')
  }
  const options = { store: memoryStore(), operation: 'pay', key: 1, codec: { ...jsonCodec, id: 'slow', encode } }
  await withIdempotency({ ...options, onUnstorable: 'retry' }, ({ checkpoint }) => {
    order = checkpoint('order', () => reached.promise.then(() => checkpoint('book', book))).catch(String)
    return 'accepted'
  })
  expect(book).toHaveBeenCalledOnce()
})
