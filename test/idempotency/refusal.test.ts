import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'

test('under a hold, a catch-all’s refusal of a step that may have paid is stored, and a warning tells of the first', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const options = { store: memoryStore(), onCrash: 'hold', key: 'p1', isRefusal: (result: string) => result === 'no' } as const
  const hangUp = () => Promise.reject(new Error('socket hang up'))
  const pay = (operation: string, charge: () => Promise<string>, otherwise: string) =>
    withIdempotency({ ...options, operation }, ({ checkpoint }) => checkpoint('charge', charge).catch(() => otherwise))
  await pay('definite', async () => 'no', 'no')
  await pay('success', hangUp, 'yes')
  expect([await pay('first', hangUp, 'no'), await pay('second', hangUp, 'no')]).toEqual(['no', 'no'])
  expect(warned.mock.calls).toEqual([[expect.stringMatching(/once\/first\/.* may have paid/)]])
})
