import { exec } from 'node:child_process'
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { crc32 } from 'node:zlib'
import { describe, expect, test } from 'vitest'
import { acquireLock, tryAcquireLock, withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { checkBackup } from '../../lib/server/backup.ts'
import { startRaftNode } from '../../lib/server/index.ts'
import { freePort } from '../../scripts/dynamodb-local.ts'
import { pay } from './cluster.ts'
import { alonce, killed, newFolder, SECRET, serving } from './running.ts'

test('the printed curl takes a lock; after kill -9 everything is there, and the same client goes on', async () => {
  const listen = `127.0.0.1:${await freePort()}`
  const { running, data, store } = await serving({ listen })
  const [curl] = await running.prints(/curl .*/)
  expect(JSON.parse((await promisify(exec)(`${curl} --noproxy '*'`)).stdout)).toMatchObject({
    status: 'acquired',
    leaseMs: 60_000,
  })
  await pay(store, 'first')
  await killed(running)
  const meanwhile = pay(store, 'second')
  await serving({ data, listen })
  expect(await meanwhile).toBe('first')
  expect(await tryAcquireLock({ store, key: 'nightly' })).toBeUndefined()
})

test('status ends with 0 while the server runs, and with 1 after SIGTERM has stopped it cleanly', async () => {
  const { running, url, store } = await serving()
  await pay(store, 'first')
  expect(await alonce(['status', '--store', url])).toMatchObject({
    status: 0,
    out: expect.stringMatching(/ready[\s\S]*records +1,/),
  })
  running.signal('SIGTERM')
  expect(await running.ended()).toMatchObject({ status: 0, err: expect.stringContaining('Stopped.') })
  expect(await alonce(['status', '--store', url])).toMatchObject({
    status: 1,
    err: expect.stringContaining('refused the connection'),
  })
})

describe('each mistake has its sentence', () => {
  const refusal = async (data: string, listen = '127.0.0.1:0'): Promise<string> => {
    const { status, err } = await alonce(['serve', '--data', data, '--listen', listen])
    return `${status} ${err}`
  }

  test('R3 the folder is in use; the port is taken, and no folder is made then', async () => {
    const { data, address } = await serving()
    expect(await refusal(data)).toMatch(/^1 .*Another server is running with .* --data/)
    const other = newFolder()
    expect(await refusal(join(other, 'data'), address)).toMatch(new RegExp(`^1 .*${address} is taken.*alonce status.*--listen`))
    expect(readdirSync(other)).toEqual([])
  })

  test('beyond loopback without a secret; a file as the folder', async () => {
    expect(await refusal(newFolder(), '0.0.0.0:0')).toMatch(/^2 .*set ALONCE_SECRET.*--insecure/)
    expect(await refusal(import.meta.filename)).toMatch(/^2 .*--data .* no folder/)
  })

  test('files of a newer release', async () => {
    const { running, data } = await serving()
    await killed(running)
    const body = ' {"format":99}\n'
    writeFileSync(join(data, 'identity'), crc32(body).toString(16).padStart(8, '0') + body)
    expect(await refusal(data)).toMatch(/^1 .*identity.*Install the release that wrote/)
  })

  test('a pause; what was given up during it takes no lock', async () => {
    const { running, store } = await serving()
    const key = lockKey('nightly')
    await store.read(key)
    running.signal('SIGSTOP')
    await expect.poll(async () => (await promisify(exec)(`ps -o stat= -p ${running.child.pid}`)).stdout).toMatch(/^T/)
    const sent = store.execute({ type: 'lock.acquire', key, owner: 'a', leaseMs: 60_000 }, { timeoutMs: 2500 })
    await expect(sent).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    running.signal('SIGCONT')
    await running.prints(/This process was stopped for \d+ s/)
    expect(await store.execute({ type: 'lock.acquire', key, owner: 'b', leaseMs: 60_000 })).toMatchObject({ outcome: 'acquired' })
  })
})

test('backup and restore: results are replayed, nothing is granted at first, and no cluster is overwritten', async () => {
  const env = { ALONCE_SECRET: SECRET, ALONCE_CLIENT_SECRET: `${SECRET}-for-clients` }
  const { url, store } = await serving({}, env)
  const [file, data] = [join(newFolder(), 'backup'), newFolder()]
  await pay(store, 'first')
  await using _ = await acquireLock({ store, key: 'long', leaseMs: 600_000 })
  expect((await alonce(['backup', file, '--store', url], { ALONCE_SECRET: env.ALONCE_CLIENT_SECRET })).err).toContain(
    'STORE_DENIED',
  )
  expect(await alonce(['backup', file, '--store', url], env)).toMatchObject({
    status: 0,
    out: expect.stringContaining('2 records'),
  })
  expect(statSync(file).mode & 0o077).toBe(0)

  const bytes = readFileSync(file)
  for (const damaged of [bytes.subarray(0, -1), bytes.with(-40, (bytes.at(-40) ?? 0) ^ 1)]) {
    writeFileSync(`${file}.bad`, damaged)
    expect((await alonce(['restore', `${file}.bad`, '--data', data])).err).toContain('damaged or incomplete')
  }
  // The failures have not decided on the name.
  expect(await alonce(['restore', file, '--data', data, '--name', 'anew'])).toMatchObject({
    status: 0,
    out: expect.stringContaining('first 10 min'),
  })
  expect(await alonce(['restore', file, '--data', data])).toMatchObject({
    status: 1,
    err: expect.stringMatching(/belongs to cluster \w+ already/),
  })

  const restored = await serving({ data })
  expect(await pay(restored.store, 'second')).toBe('first')
  await expect(pay(restored.store, 'new', 'p2')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
  const anyway = { store: restored.store, key: 'p2', onStoreUnavailable: 'run-unprotected' } as const
  await expect(withLock(anyway, async () => 'ran')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  await expect(withIdempotency({ ...anyway, operation: 'charge' }, async () => 'ran')).rejects.toThrow('was restored')
  const { status, out } = await alonce(['status', '--store', restored.url, '--json'])
  expect(status).toBe(1)
  expect(JSON.parse(out)).toMatchObject({ status: 'recovering', appliedIndex: expect.toSatisfy((index) => index > 2 ** 32) })
})

test.each(['missing', 'damaged'])('after the restore of a %s file no server starts: it would run all duplicates', async (how) => {
  const [file, data] = [join(newFolder(), 'backup'), newFolder()]
  if (how === 'damaged') writeFileSync(file, 'alonce backup 1\n')
  expect((await alonce(['restore', file, '--data', data])).err).toContain(file)
  const started = startRaftNode({ data, listen: '127.0.0.1:0' }).then((node) => node[Symbol.asyncDispose]())
  await expect(started).rejects.toThrow('A restore or a recovery of this folder did not finish')
  expect((await alonce(['recover', '--data', data, '--accept-loss'])).err).toContain('or restore a backup')
})

test('a cluster whose first clock was ahead is restored at no earlier time than its holders were told', async () => {
  const old = { data: newFolder(), listen: `127.0.0.1:${await freePort()}` }
  const [file, data] = [join(newFolder(), 'backup'), newFolder()]
  const anHourAhead = '--import "data:text/javascript,const { now } = Date; Date.now = () => now() + 3600000"'
  const first = await serving(old, { NODE_OPTIONS: anHourAhead })
  await pay(first.store, 'first')
  await killed(first.running)
  const { running, url, store } = await serving(old)
  await pay(store, 'second', 'p2')
  const beforeMs = Date.now()
  await alonce(['backup', file, '--store', url])
  const afterMs = Date.now()
  await pay(store, 'third', 'p3')
  const toldMs = store.now().earliest
  expect(toldMs).toBeGreaterThan(Date.now())
  await killed(running)
  const { leapMs, asOfMs } = JSON.parse((await alonce(['restore', file, '--data', data, '--json'])).out)
  // By the machine's clock, not by the cluster's, which is an hour ahead.
  expect(asOfMs).toSatisfy((ms) => ms >= beforeMs && ms <= afterMs)
  expect((await checkBackup(file)).timeMs + leapMs).toBeGreaterThanOrEqual(toldMs)
})

test('restore tells a backup’s time though the cluster’s is behind, and recover tells none: it knows only the cluster’s', async () => {
  const old = { data: newFolder(), listen: `127.0.0.1:${await freePort()}` }
  const file = join(newFolder(), 'backup')
  const anHourAgo = '--import "data:text/javascript,const { now } = Date; Date.now = () => now() - 3600000"'
  const first = await serving(old, { NODE_OPTIONS: anHourAgo })
  await pay(first.store, 'first')
  await killed(first.running)
  const { running, url } = await serving(old)
  const beforeMs = Date.now()
  await alonce(['backup', file, '--store', url])
  await killed(running)
  const { out } = await alonce(['restore', file, '--data', newFolder()])
  expect.soft(Date.parse(/as of (\S+Z)/.exec(out)?.[1] ?? '')).toBeGreaterThanOrEqual(beforeMs)
  const recovered = await alonce(['recover', '--accept-loss', '--data', old.data])
  expect(recovered).toMatchObject({ status: 0, out: expect.not.stringContaining('as of') })
})
