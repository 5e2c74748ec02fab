import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { acquireLock, withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { openDynamoDB } from '../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'
import { World } from '../support/world.ts'

/** What the documents say of the table: how many requests there are, and for how long something is kept. */
const DAY_MS = 86_400_000
const RETAIN_MS = 5 * DAY_MS
const text = (path: string): string => readFileSync(join(import.meta.dirname, '../..', path), 'utf8')

async function stage() {
  const world = new World()
  const shared = await openDynamoDB(world)
  const client = world.client()
  /** In days from now, by the beginning of the items' sort keys. */
  const keptFor = async (key: RecordKey): Promise<{ readonly [item: string]: number }> => {
    const items = [...(await shared.items(key))]
    return Object.fromEntries(
      items.map(([sk, item]) => [sk.replace(/#.*/, ''), (Number(item['ttl']?.N) * 1000 - world.now) / DAY_MS]),
    )
  }
  return { world, shared, client, keptFor }
}

describe.skipIf(dynamodbMissing)('README.md: requests', () => {
  const page = text('README.md')

  test.each([
    ['a process at work', true, 500, 2, 1],
    ['the first call of a process', false, 500, 3, 1],
    ['a result over half a kilobyte', true, 600, 3, 2],
  ])('%s', async (_what, atWork, bytes, first, again) => {
    expect(page).toContain('| the first call of an operation | 2 |\n| a repetition | 1 |')
    expect(page).toContain('Add a read for the first call of a process,')
    expect(page).toContain('Add a request for a result over half a kilobyte.')
    const { world, shared, client } = await stage()
    const { store, wire } = atWork ? await shared.connectAtWork(client) : shared.connect(client)
    const call = () => withIdempotency({ store, operation: 'o', key: 'k' }, () => 'x'.repeat(bytes))
    const result = await world.run(call())
    expect(wire.sent).toHaveLength(first)
    expect(await world.run(call())).toBe(result)
    expect(wire.sent).toHaveLength(first + again)
  })
})

describe.skipIf(dynamodbMissing)('docs/operate/erase.md: until when', () => {
  const page = text('docs/operate/erase.md')

  test.each([
    ['retry', 6 + 30],
    ['hold', 431],
  ] as const)('results, and what was noted on the way, with onCrash: %s', async (onCrash, days) => {
    expect(page).toMatch(/\| results \|.*\| `retainMs`, and a day;/)
    expect(page).toContain("over 256 bytes 30 days longer, or 431 days with `onCrash: 'hold'` or `reconcile` |")
    const { world, shared, client, keptFor } = await stage()
    const { store } = shared.connect(client)
    const options = { store, operation: 'o', key: 'k', retainMs: RETAIN_MS, onCrash }
    const call = withIdempotency(options, async ({ checkpoint }) => {
      await checkpoint('small', () => 'x')
      expect(Object.keys(await keptFor(onceKey('o', { key: 'k' })))).toEqual(['head'])
      await checkpoint('large', () => 'x'.repeat(300))
      return randomBytes(1000).toString('base64')
    })
    await world.run(call)
    const { head, result, checkpoint } = await keptFor(onceKey('o', { key: 'k' }))
    expect(head).toBeCloseTo(6, 2)
    expect(result).toBeCloseTo(6, 2)
    expect(checkpoint).toBeCloseTo(days, 2)
  })

  test('names of locks, and labels', async () => {
    expect(page).toContain('| a day after the last lease, or three days with readers and permits |')
    expect(page).toContain('readable: what you give as `label` | with the record |')
    const { world, shared, client, keptFor } = await stage()
    const { store } = shared.connect(client)
    for (const [key, mode, days] of [
      ['alone', 'exclusive', 1],
      ['together', 'shared', 3],
    ] as const) {
      const lock = await world.run(acquireLock({ store, key, mode, label: 'ann' }))
      await world.run(lock.release())
      expect(JSON.stringify([...(await shared.items(lockKey(key)))])).toContain('ann')
      expect((await keptFor(lockKey(key)))['head']).toBeCloseTo(days, 2)
    }
  })
})
