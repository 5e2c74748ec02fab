import { postgresStore } from 'alonce/postgres'
import { redisStore } from 'alonce/redis'
import { Redis } from 'ioredis'
import pg from 'pg'
import postgres from 'postgres'
import { createClient } from 'redis'
import { expect, onTestFinished, test } from 'vitest'
import { lockKey } from '../../lib/records/key.ts'
import { PATIENT } from '../support/patience.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'

const pool = (query: string) => new pg.Pool({ connectionString: `postgres://shop:secret@db/shop?sslmode=disable&${query}` })
const ioredis = (query: string, keyPrefix = '') => new Redis(`redis://:secret@db?${query}`, { lazyConnect: true, keyPrefix })
const nodeRedis = (query: string) => createClient({ url: `redis://:secret@db?${query}` })

// `openStore` and the command would find other records under the same URL.
test.each([
  ['pg', 'table', () => postgresStore({ client: pool('table=app.locks') })],
  ['pg, made for Prisma,', 'table', () => postgresStore({ client: pool('schema=shop') })],
  ['ioredis', 'prefix', () => redisStore({ client: ioredis('prefix=shop:') })],
  ['redis', 'prefix', () => redisStore({ client: nodeRedis('prefix=shop:') })],
])('V1 a client of %s whose URL names another %s than the default is refused', (_client, option, open) => {
  expect(open).toThrow(
    expect.objectContaining({ code: 'CONFIG_INVALID', option, message: expect.not.stringContaining('secret') }),
  )
})

test.each([
  ['the store names its table', () => postgresStore({ client: pool('table=app.locks'), table: 'app.locks' })],
  ['the store names its prefix', () => redisStore({ client: ioredis('prefix=shop:'), prefix: 'shop:' })],
  ['the store names another table', () => postgresStore({ client: pool('table=app.locks'), table: 'alonce' })],
  ['the store names another prefix', () => redisStore({ client: ioredis('prefix=shop:'), prefix: 'alonce:' })],
  ['that is the default table', () => postgresStore({ client: pool('table=alonce') })],
  ['that is the default schema', () => postgresStore({ client: pool('schema=public') })],
  ['that is the default prefix', () => redisStore({ client: nodeRedis('prefix=alonce%3A') })],
  ['that is the default behind its keyPrefix', () => redisStore({ client: ioredis('prefix=shop:alonce:', 'shop:') })],
])('a client’s URL may name a place for records if %s', (_when, open) => {
  expect(open).not.toThrow()
})

test.skipIf(serverMissing('postgres'))('the client postgres fails on ?table=, and the error says where to look', async () => {
  const client = postgres(`${serverUrl('postgres')}?table=locks`)
  onTestFinished(() => client.end())
  await expect(postgresStore({ client, ...PATIENT }).read(lockKey('any'))).rejects.toThrow('out of the URL')
})
