import { electLeader, releaseAll } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

test('docs/guides/leaders.md: after releaseAll the process stands again, also if it was just asking', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const stop = new AbortController()
  const election = electLeader({ store, key: 'leader', signal: stop.signal }, { onLeading: () => stop.abort('led') })
  await world.run(Promise.all([releaseAll(store), election]))
  expect(stop.signal.reason).toBe('led')
})
