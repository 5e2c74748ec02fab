import { setImmediate } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { followingPrimary } from '../../lib/stores/clients/redis-successor.ts'

test.each([
  ['gives way to one whose login is slow, as for a distant client', 300, 2],
  ['stays if the other is as slow', 2000, 1],
])('a slow connection to Redis %s', async (_what, otherMs, serving) => {
  let [nowMs, connections] = [0, 0]
  using _ = vi.spyOn(performance, 'now').mockImplementation(() => nowMs)
  const connect = () => {
    const id = ++connections
    const login = [3000]
    const sendCommand = async () => {
      nowMs += login.pop() ?? (id === 1 ? 2000 : otherMs)
      return id
    }
    return { client: { sendCommand }, close: async () => undefined }
  }
  const { client } = followingPrimary(connect, 1000)
  for (let request = 0; request < 10; request++) await setImmediate(await client.sendCommand(['PING']))
  expect(connections).toBeGreaterThan(1)
  expect(await client.sendCommand(['PING'])).toBe(serving)
})
