import { afterEach, describe, expect, type Mock, onTestFinished, test, vi } from 'vitest'
import { lockKey } from '../../lib/records/key.ts'
import { sleep, systemRuntime } from '../../lib/runtime.ts'
import { withPg } from '../../lib/stores/clients/postgres.ts'
import { askOf } from '../../lib/stores/postgres/client.ts'
import { postgresTable } from '../../lib/stores/postgres/store.ts'
import { identityOf } from '../../lib/stores/quorum/identity.ts'
import { reopened } from '../../lib/stores/quorum/reopened.ts'
import { quorumStore } from '../../lib/stores/quorum/store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { openStore } from '../../lib/stores/url.ts'
import { type Server, startPostgres, startRedis } from '../../scripts/servers.ts'
import { founded } from '../support/founded.ts'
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

describe('a member’s name, in openStore', () => {
  /** Each client stays with the database that its name led to when it was made. */
  async function stage() {
    const world = new World()
    const runtime = world.client()
    const rows = () => new MemoryRows(() => world.now)
    const [a, b, c] = await founded([rows(), rows(), rows()])
    const closes: Mock[] = []
    const seats: Rows[] = []
    async function named(first: Rows) {
      const name = { leadsTo: first }
      const open = vi.fn(async () => {
        const close = vi.fn(async () => undefined)
        closes.push(close)
        return { rows: name.leadsTo, close }
      })
      const opened = reopened(await open(), open, { clock: runtime.clock, seats })
      seats.push(opened.rows)
      return Object.assign(name, { open, ...opened })
    }
    return { world, runtime, a, b, c, named, closed: () => closes.map(({ mock }) => mock.calls.length) }
  }
  const away: Rows = { name: 'away', load: () => Promise.reject(unanswered('away', new Error('refused'), false)), swap: vi.fn() }

  test('is tried every five seconds, and all clients are closed in the end', async () => {
    const { world, a, b, c, named, closed } = await stage()
    const name = await named(a)
    name.open.mockRejectedValueOnce(new Error('too many open files'))
    for (let second = 0; second < 18; second++) {
      name.leadsTo = second < 8 ? b : c
      name.rows.reconnect?.()
      await world.advance(1000)
    }
    await name.close()
    await world.advance(60_000)
    name.rows.reconnect?.()
    await world.advance(0)
    // The first client, one that has failed, and three more.
    expect([name.open.mock.calls.length, closed()]).toEqual([5, [1, 1, 1, 1]])
  })

  test.each(['the same database', 'an empty one', 'a member of another quorum', 'none'])(
    'costs no working client if it leads to %s',
    async (which) => {
      const { world, a, named, closed } = await stage()
      const name = await named(a)
      const empty = () => new MemoryRows(() => world.now)
      if (which !== 'the same database') name.leadsTo = which === 'none' ? away : empty()
      if (which === 'a member of another quorum') await founded([name.leadsTo, empty(), empty()])
      name.rows.reconnect?.()
      await world.advance(0)
      expect([(await identityOf(name.rows)).id, closed()]).toEqual([(await identityOf(a)).id, [0, 1]])
    },
  )

  test('V1 costs no working client if it leads to a member that another name has', async () => {
    const { world, b, c, named } = await stage()
    const [name] = [await named(b), await named(c)]
    name.leadsTo = c
    name.rows.reconnect?.()
    await world.advance(0)
    expect((await identityOf(name.rows)).id).toBe((await identityOf(b)).id)
  })

  test('is not tried again while a try is under way: close() would wait for them all', async () => {
    const { world, runtime, a, named } = await stage()
    const name = await named(a)
    name.leadsTo = { ...away, load: (key) => sleep(runtime.timer, 60_000).then(() => away.load(key)) }
    for (let second = 0; second < 30; second++) await world.advance(1000).then(name.rows.reconnect)
    await world.run(name.close())
    expect(name.open).toHaveBeenCalledTimes(2)
  })

  test('V1 is tried again if it has led to another member at the start, and no majority was left', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const { world, runtime, a, b, named } = await stage()
    const [wrong, right] = [await named(b), await named(b)]
    const store = quorumStore([wrong.rows, right.rows, away], { runtime })
    const read = () => world.run(store.read(lockKey('none'))).catch(({ code }) => code)
    expect([await read(), warn.mock.calls.join()]).toEqual([
      'STORE_UNAVAILABLE',
      expect.stringContaining('1 and 2 are one database'),
    ])
    wrong.leadsTo = a
    await world.advance(5000).then(read)
    expect(await read()).toBeUndefined()
  })

  test.each([0, 1])('V1 gets its vote back after it has led to another member, as name %i of the two', async (seat) => {
    vi.spyOn(process, 'emitWarning').mockReturnValue()
    const { world, runtime, a, b, c, named } = await stage()
    const [wrong, right] = [await named(b), await named(b)]
    const store = quorumStore([...[right.rows].toSpliced(seat, 0, wrong.rows), c], { runtime })
    const read = () => world.run(store.read(lockKey('none')))
    await read()
    wrong.leadsTo = a
    for (const _ of [1, 2, 3]) await world.advance(5000).then(read)
    vi.spyOn(c, 'load').mockImplementation(away.load)
    expect(await read()).toBeUndefined()
  })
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
