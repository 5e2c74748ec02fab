import { expect, test } from 'vitest'
import { DAY_MS } from '../../../lib/records/time.ts'
import { acquire, begin, complete, Driver, LOCK, ONCE, START_MS } from './driver.ts'

test('R7 what can’t be applied is refused, and changes nothing', () => {
  const driver = new Driver()
  driver.grant(acquire('a'))
  const before = [...driver.machine.snapshot()]
  expect(driver.send(begin('b', { key: LOCK }))).toEqual({ refused: 'unreadable' })
  expect([...driver.machine.snapshot()]).toEqual(before)
})

test('R6 a command counts until its deadline, and not if it was first sent before a release', () => {
  const driver = new Driver()
  expect(driver.send(acquire('a'), { deadlineMs: START_MS - 1 })).toEqual({ refused: 'expired' })
  expect(driver.send(acquire('b'), { deadlineMs: START_MS })).toMatchObject({ outcome: 'acquired' })
  driver.send({ type: 'lock.release', key: LOCK, owner: 'b' })
  expect(driver.send(acquire('a'), { firstSentAtMs: START_MS - 1 })).toEqual({ outcome: 'stale' })
})

test('R9 each write is told once it can be read, and is answered even if the listener throws', () => {
  const told: unknown[] = []
  const driver: Driver = new Driver({
    changed(key, version) {
      told.push([key, version === driver.read(key)?.version])
      throw new Error('the listener’s')
    },
  })
  driver.grant(acquire('a'))
  driver.send(acquire('b'))
  expect(told).toEqual([[LOCK, true]])
})

test('V2 a record is absent after purgeAtMs, swept or not, and its fences go on rising', async () => {
  const driver = Object.assign(new Driver(), { index: 2 * START_MS })
  const fence = driver.grant(acquire('a'))
  expect(fence).toBeGreaterThan(2 * START_MS)
  driver.pass(10_000 + DAY_MS)
  expect(driver.read(LOCK)).toBeDefined()
  driver.pass(1)
  expect([driver.read(LOCK), driver.machine.list('', 0).records, driver.machine.size]).toEqual([undefined, [], 1])
  driver.pass(60_000)
  expect(driver.machine.size).toBe(0)
  expect(Object.assign(await driver.copy(), { index: 0 }).grant(acquire('b'))).toBeGreaterThan(fence)
})

test('a stamp is due each second while a lease lasts, each minute while a record does, and then never', () => {
  const driver = new Driver()
  expect(driver.machine.dueAtMs()).toBeUndefined()
  driver.grant(acquire('a', { leaseMs: 2500 }))
  const pauses: number[] = []
  for (let due = driver.machine.dueAtMs(); due && pauses.length < 2000; due = driver.machine.dueAtMs()) {
    pauses.push(due - driver.timeMs)
    driver.pass(due - driver.timeMs)
  }
  expect(pauses).toEqual([1000, 1000, 1000, 57_000, ...Array(1440).fill(60_000)])
})

test('a record that is full takes no more checkpoints, and can still be given back, begun and completed', () => {
  const driver = new Driver()
  driver.grant(begin('a'))
  const value = '\ud800'.repeat(1024 * 1024)
  const replies = [...'12345678'].map((name) => driver.send({ type: 'once.checkpoint', key: ONCE, owner: 'a', name, value }))
  expect(replies.slice(6)).toEqual([{ outcome: 'saved' }, { refused: 'too-large' }])
  expect(driver.send({ type: 'once.abandon', key: ONCE, owner: 'a' })).toEqual({ outcome: 'abandoned' })
  driver.grant(begin('b'))
  expect(driver.send(complete('b', new Uint8Array(6 * 1024 * 1024)))).toEqual({ outcome: 'completed' })
  expect(driver.machine.bytes).toBeLessThan(7 * 1024 * 1024)
})

test('a snapshot keeps its format; one that is cut, or newer, is refused and the state stays', async () => {
  const driver = new Driver()
  driver.grant(acquire('a'))
  const pieces = [...driver.machine.snapshot()]
  expect(pieces.map((piece) => Buffer.from(piece).toString('base64'))).toMatchInlineSnapshot(`
    [
      "AQAAgaDxwrE0gqDxwrE0ke7xwrE0kU4BgaDxwrE0AQEBAg==",
      "NAAAABDTgh2jAQxsb2NrL2EAEYKg8cKxNIKg8cKxNJGmi+yxNAICYZHu8cKxNIGg8cKxNA==",
    ]
  `)
  await expect(driver.machine.restore(pieces.slice(0, 1))).rejects.toThrow('a snapshot of 1 records has 0')
  await expect(driver.machine.restore([Uint8Array.of(2)])).rejects.toMatchObject({ code: 'STORE_SCHEMA' })
  expect(driver.read(LOCK)).toBeDefined()
  await driver.machine.restore([])
  expect(driver.read(LOCK)).toBeUndefined()
})

test('a listing goes on by its cursor, and begins anew after a restart', async () => {
  const driver = new Driver()
  for (let at = 0; at < 1200; at++) driver.grant(acquire('a', { key: `lock/${at}` }))
  const { records, next = 0 } = driver.machine.list('lock/', 0)
  expect(records.length + driver.machine.list('lock/', next).records.length).toBe(1200)
  const { machine } = await driver.copy()
  expect(machine.list('lock/11', next)).toEqual(machine.list('lock/11', 0))
})
