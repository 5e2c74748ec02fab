import { electLeader, withLock } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'

test('the own errors of a wrapper give one warning, without their messages', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const [store, cause] = [memoryStore(), new Error('redis://ann:secret@cache has timed out')]
  vi.spyOn(store, 'execute').mockRejectedValue(cause)
  for (const key of ['a', 'b']) await expect(withLock({ store, key }, () => 'ran')).rejects.toMatchObject({ cause })
  expect(warned.mock.calls).toEqual([[expect.not.stringContaining('secret')]])
})

test('they end an election as they are', async () => {
  const [store, error] = [memoryStore(), new Error('Timed out')]
  vi.spyOn(store, 'execute').mockRejectedValue(error)
  await expect(electLeader({ store, key: 'office' }, { onLeading: () => undefined })).rejects.toBe(error)
})
