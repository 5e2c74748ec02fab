import { setImmediate as turn } from 'node:timers/promises'
import { makeIdempotent, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, onTestFinished, test, vi } from 'vitest'

test('I11 a label that fails later does not end the process under its payment', async () => {
  const unhandled = vi.fn()
  process.on('unhandledRejection', unhandled)
  onTestFinished(() => void process.off('unhandledRejection', unhandled))
  const label = (() => Promise.reject(new Error('No such customer'))) as never
  const pay = makeIdempotent(() => turn('paid'), { store: memoryStore(), operation: 'pay', key: () => 'p1', label })
  expect(await pay()).toBe('paid')
  expect(unhandled).not.toHaveBeenCalled()
})

test('a long request id is cut, as any label is', async () => {
  const labels = new Set<unknown>()
  const context = { awsRequestId: 'r'.repeat(5000), getRemainingTimeInMillis: () => 10_000 }
  const options = { store: memoryStore(), operation: 'pay', key: 1, context }
  await withIdempotency({ ...options, onEvent: ({ label }) => labels.add(label?.length) }, () => 'paid')
  expect([...labels]).toEqual([256])
})
