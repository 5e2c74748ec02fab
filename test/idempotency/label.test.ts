import { setImmediate as turn } from 'node:timers/promises'
import { makeIdempotent } from 'alonce'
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
