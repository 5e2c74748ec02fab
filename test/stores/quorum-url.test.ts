import { afterEach, expect, type Mock, onTestFinished, test, vi } from 'vitest'
import { lockKey } from '../../lib/records/key.ts'
import { systemRuntime } from '../../lib/runtime.ts'
import { withPg } from '../../lib/stores/clients/postgres.ts'
import { askOf } from '../../lib/stores/postgres/client.ts'
import { postgresTable } from '../../lib/stores/postgres/store.ts'
import { reopened } from '../../lib/stores/quorum/reopened.ts'
import { openStore } from '../../lib/stores/url.ts'
import { type Server, startPostgres, startRedis } from '../../scripts/servers.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { PATIENCE_MS, PATIENT } from '../support/patience.ts'
import { serverMissing } from '../support/servers.ts'
import { silentNetwork } from '../support/silent-network.ts'
import { World } from '../support/world.ts'

afterEach(() => vi.restoreAllMocks())

async function started(kind: 'redis' | 'postgres'): Promise<Server> {
  const server = await (kind === 'redis' ? startRedis() : startPostgres())
  onTestFinished(() => server.stop())
  if (kind === 'redis') return server
  const { client, close } = (await withPg(server.url, PATIENCE_MS)) ?? expect.unreachable()
  await askOf(client)(postgresTable(), []).finally(close)
  return server
}

test('a member without a vote gets a new client every five seconds, and all are closed in the end', async () => {
  const world = new World()
  const closes: Mock[] = []
  const open = vi.fn(async () => {
    const close = vi.fn(async () => undefined)
    closes.push(close)
    return { rows: new MemoryRows(() => world.now), close }
  })
  const { rows, close } = reopened(await open(), open, world.client().clock)
  open.mockRejectedValueOnce(new Error('too many open files'))
  for (let second = 0; second < 18; second++) {
    rows.reconnect?.()
    await world.advance(1000)
  }
  await close()
  await world.advance(60_000)
  rows.reconnect?.()
  await world.advance(0)
  // The first client, one that has failed, and three more.
  expect([open.mock.calls.length, closes.map(({ mock }) => mock.calls.length)]).toEqual([5, [1, 1, 1, 1]])
})

test.skipIf(serverMissing('redis') ?? serverMissing('postgres')).each(['redis', 'postgres'] as const)(
  'V1 openStore leaves a %s that a member’s name has led to by mistake',
  async (kind) => {
    vi.spyOn(process, 'emitWarning').mockReturnValue()
    const [a, b, member, stranger] = await Promise.all([started('redis'), started('redis'), started(kind), started(kind)])
    const options = { requestTimeoutMs: 3000, totalTimeoutMs: 3000 }
    await using founder = await openStore(`quorum: ${a.url} ${b.url} ${member.url}`, PATIENT)
    await founder.read(lockKey('earlier'))

    const to = new URL(stranger.url)
    const name = await silentNetwork(to)
    onTestFinished(name.close)
    let aheadMs = 0
    const { clock } = systemRuntime
    const runtime = { ...systemRuntime, clock: { wall: () => clock.wall(), monotonic: () => clock.monotonic() + aheadMs } }
    await using store = await openStore(`quorum: ${a.url} ${b.url} ${name.url}`, { ...options, runtime })
    const read = () => store.read(lockKey('none')).catch(({ code }) => code)
    await expect.poll(() => read().then(() => vi.mocked(process.emitWarning).mock.calls.join())).toContain('Member 3 has lost')
    await b.kill()
    expect(await read()).toBe('STORE_UNAVAILABLE')

    to.port = new URL(member.url).port
    aheadMs += 5000
    await expect.poll(read).toBeUndefined()
  },
)
