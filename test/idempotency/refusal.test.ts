import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'

test('the first refusal that stays held gives a warning with the way out: a client would get 503 without end', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const options = { store: memoryStore(), operation: 'pay', onCrash: 'hold', isRefusal: () => true, onEvent: String } as const
  for (const key of ['p1', 'p2']) {
    const call = withIdempotency({ ...options, key }, ({ checkpoint }) =>
      checkpoint('parse', () => JSON.parse('{')).catch(String),
    )
    await expect(call).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
  }
  expect(warned.mock.calls).toEqual([[expect.stringContaining('within its step')]])
})
