import { Readable } from 'node:stream'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { describe, expect, test } from 'vitest'
import { lockKey } from '../../../lib/records/key.ts'
import type { CommandSender } from '../../../lib/stores/dynamodb/options.ts'
import { dynamodbStore } from '../../../lib/stores/dynamodb/store.ts'
import { Wire } from '../../../lib/testing/faulty-store.ts'
import { openDynamoDB } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing, localConfig } from '../../support/dynamodb-table.ts'
import { type ServerHost, wiredClient } from '../../support/dynamodb-wire.ts'
import { World } from '../../support/world.ts'

const LEASE = 10_000
const key = lockKey('a')
const acquire = (owner: string) => ({ type: 'lock.acquire', key, owner, leaseMs: LEASE }) as const
const release = (owner: string) => ({ type: 'lock.release', key, owner }) as const

/** A store on a client of the test's own, in virtual time. */
async function withClient(client: CommandSender) {
  const world = new World()
  const shared = await openDynamoDB(world)
  const process = world.client()
  return { world, shared, store: shared.connect(process, { client }).store, other: shared.connect(world.client()) }
}

/** The same, when it knows the time. */
async function atWork(client: CommandSender) {
  const setting = await withClient(client)
  await setting.world.track(setting.store.read(lockKey('first')))
  return setting
}

describe.skipIf(dynamodbMissing)('a request that hangs', () => {
  test('is given up after a second, three times, and then the store is unavailable', async () => {
    let sent = 0
    const { world, store } = await withClient({
      send: () => {
        sent++
        return new Promise(() => undefined)
      },
    })
    const start = world.now
    await expect(world.run(store.execute(acquire('A')))).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
      maybeApplied: false, // the first request is a read
      cause: { name: 'TimeoutError' },
    })
    expect(world.now - start).toBeLessThanOrEqual(3000)
    expect(sent).toBe(3)
  })

  test('the caller’s own time bounds the whole call', async () => {
    const { world, store } = await withClient({ send: () => new Promise(() => undefined) })
    const start = world.now
    await expect(world.run(store.read(key, { timeoutMs: 400 }))).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
      maybeApplied: false,
    })
    expect(world.now - start).toBe(400)
  })

  test('L6 on the wire, though it was delivered: the next sending recognises it', async () => {
    const world = new World()
    const shared = await openDynamoDB(world)
    const { store, wire } = await shared.connectAtWork(world.client())
    const held = wire.hold('lock.acquire')
    const reply = store.execute(acquire('A'))
    await world.run(held.arrived)
    await world.advance(999)
    expect(wire.sent).toHaveLength(1)
    held.letGo()
    await world.settle()
    expect(await world.run(reply)).toMatchObject({ outcome: 'acquired' })
  })

  test('no timer is left running after a command', async () => {
    const world = new World()
    const shared = await openDynamoDB(world)
    const process = world.client()
    await shared.connect(process).store.execute(acquire('A'))
    expect(process.pendingTimers).toBe(0)
  })
})

describe.skipIf(dynamodbMissing)('a client that retries by itself', () => {
  const ERRORS = {
    throttle: [400, 'ThrottlingException'],
    internal: [500, 'InternalServerError'],
    denied: [400, 'AccessDeniedException'],
  } as const

  /** The SDK with its own retries, over a socket that breaks as the test says. */
  function retrying(faults: ('drop-answer' | 'cut-answer' | keyof typeof ERRORS)[]): CommandSender {
    const client = new DynamoDBClient(localConfig({ maxAttempts: 3 }))
    const { requestHandler } = client.config
    const handle = requestHandler.handle.bind(requestHandler)
    requestHandler.handle = (async (...args: Parameters<typeof handle>) => {
      const fault = /GetItem/.test(args[0].headers['x-amz-target'] ?? '') ? undefined : faults.shift()
      if (fault === 'throttle' || fault === 'internal' || fault === 'denied') {
        const [statusCode, name] = ERRORS[fault]
        const body = JSON.stringify({ __type: `com.amazonaws.dynamodb.v20120810#${name}`, message: 'not now' })
        return { response: { statusCode, headers: { 'x-amzn-requestid': 'id' }, body: new TextEncoder().encode(body) } }
      }
      const answer = await handle(...args)
      const reset = Object.assign(new Error('socket hang up'), { name: 'TimeoutError', code: 'ECONNRESET' })
      if (fault === 'drop-answer') throw reset
      if (fault !== 'cut-answer') return answer
      answer.response.body.resume()
      const body: Readable = new Readable({ read: () => body.destroy(reset) })
      return { response: { ...answer.response, body } }
    }) as typeof requestHandler.handle
    return client
  }

  test('V3 L6 an acquire that it sent twice is recognised, and each attempt is counted', async () => {
    const { world, store } = await atWork(retrying(['drop-answer']))
    let requests = 0
    const reply = world.track(store.execute(acquire('A'), { onRequest: () => requests++ }))
    expect(await reply).toMatchObject({ outcome: 'acquired' })
    expect(requests).toBeGreaterThanOrEqual(2)
  })

  test('V6 it lost an answer and was then refused: gone, not lost', async () => {
    const { world, store } = await atWork(retrying(['drop-answer']))
    expect(await world.track(store.execute(release('A')))).toEqual({ outcome: 'gone' })
  })

  test('V6 a success broke off after its headers, and it was then denied: the write may have been applied', async () => {
    const { world, store } = await atWork(retrying(['cut-answer', 'denied']))
    await expect(world.track(store.execute(acquire('A')))).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
      maybeApplied: true,
    })
    expect(await world.track(store.read(key))).toMatchObject({ holder: { owner: 'A' } })
  })

  test('V6 it met an internal error and was then refused: gone, not lost', async () => {
    const { world, store } = await atWork(retrying(['internal']))
    expect(await world.track(store.execute(release('A')))).toEqual({ outcome: 'gone' })
  })

  test('V6 it was throttled and then refused: lost', async () => {
    const { world, store } = await atWork(retrying(['throttle']))
    expect(await world.track(store.execute(release('A')))).toEqual({ outcome: 'lost' })
  })
})

describe.skipIf(dynamodbMissing)('a client that leaves out the item of a refusal', () => {
  async function forgetful() {
    const world = new World()
    const shared = await openDynamoDB(world)
    const server: ServerHost = { dateOffsetMs: 0, stripDate: false, answer: undefined }
    const client = wiredClient({ world, wire: new Wire(), server }, localConfig())
    const sent: string[] = []
    let beforeRead = async (): Promise<void> => undefined
    const send: CommandSender['send'] = async (command, options) => {
      sent.push(command.constructor.name)
      if (command.constructor.name === 'GetItemCommand') await beforeRead()
      try {
        return await client.send(command, options)
      } catch (error) {
        delete (error as { Item?: unknown }).Item
        throw error
      }
    }
    const { store } = await shared.connectAtWork(world.client(), { client: { send } })
    await shared.connect(world.client()).store.execute(acquire('B'))
    sent.length = 0
    const vanish = (): void => {
      beforeRead = () => shared.remove(key)
    }
    return { world, shared, store, sent, vanish }
  }

  test('one consistent read more tells who is in the way', async () => {
    const { store, sent } = await forgetful()
    expect(await store.execute(acquire('A'))).toMatchObject({ outcome: 'held', holder: { owner: 'B' } })
    expect(sent).toEqual(['UpdateItemCommand', 'GetItemCommand'])
  })

  test('I15 the record vanishes between the refusal and the read: begun anew, not run unclaimed', async () => {
    const { shared, store, vanish } = await forgetful()
    vanish()
    expect(await store.execute(acquire('A'))).toMatchObject({ outcome: 'acquired' })
    expect((await shared.items(key)).get('head')).toMatchObject({ o: { S: 'A' } })
  })
})

describe('a double that runs no middleware', () => {
  test('is refused before it is given anything to write: nobody can tell the time by it', async () => {
    const sent: string[] = []
    const send = async (command: object): Promise<object> => {
      sent.push(command.constructor.name)
      return {}
    }
    const store = dynamodbStore({ tableName: 'alonce', client: { send } })
    await expect(store.execute(acquire('A'))).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringMatching(/test double, use memoryStore\(\)/),
    })
    expect(sent).toEqual(['GetItemCommand'])
  })
})
