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

test('a connection that has lost its login gives way to a new one', async () => {
  const answers = [() => Promise.reject(new Error('NOAUTH Authentication required.')), async () => 'PONG']
  const { client } = followingPrimary(
    () => ({ client: { sendCommand: answers.shift() as never }, close: async () => undefined }),
    1000,
  )
  await expect(client.sendCommand(['PING'])).rejects.toThrow('NOAUTH')
  await setImmediate()
  expect(await client.sendCommand(['PING'])).toBe('PONG')
})
