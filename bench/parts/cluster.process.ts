import { readdirSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { redisStore } from 'alonce/redis'
import Redlock from 'redlock'
import { redisTo } from '../products/database-locks.ts'
import { median, spreadOf } from '../statistics.ts'
import { reportToParent } from './child.ts'
import type { ClusterFigures, ClusterWish, CycleFigure, Timed } from './cluster.ts'
import { type Cycle, cycleOn, load, type Served, serve } from './cluster-server.ts'

interface Contender {
  readonly product: string
  readonly cycle: Cycle
  serverCpuMs(): Promise<number>
}

type Sample = Record<'perSecond' | 'serverMicros' | 'clientMicros', number>

await reportToParent(async (wish: ClusterWish): Promise<ClusterFigures> => {
  const { records, keyAndResultBytes } = wish
  const empty = await serve(wish.empty)
  const emptyIdle = (await empty.read()).residentBytes
  const cycles = await measureCycles(contenders(empty, wish.redis), wish)
  const emptyBusy = (await empty.read()).residentBytes
  await empty.kill()
  const { idle, busy, ...turns } = await measureSnapshots(wish)
  const each = (bytes: number): number => bytes / records - keyAndResultBytes
  const bytesPerRecord = { idle: each(idle - emptyIdle), busy: each(busy - emptyBusy) }
  return { records, cycles, ...turns, bytesPerRecord, restart: await measureRestarts(wish) }
})

function contenders(server: Served, url: string): Contender[] {
  const client = redisTo(url)
  const redlock = new Redlock([client], { retryCount: 0 })
  const serverCpuMs = async (): Promise<number> =>
    [...(await client.info('cpu')).matchAll(/used_cpu_(?:sys|user):([\d.]+)/g)].reduce((ms, [, s]) => ms + 1000 * Number(s), 0)
  return [
    { product: '`alonce serve`', cycle: server.cycle, serverCpuMs: async () => (await server.read()).cpuMs },
    { product: 'Redis, Alonce', cycle: cycleOn(redisStore({ client })), serverCpuMs },
    { product: 'Redis, redlock', cycle: async (key) => (await redlock.lock(key, 30_000)).unlock(), serverCpuMs },
  ]
}

/** In turns, so that what else the machine does hits all of them. */
async function measureCycles(all: readonly Contender[], { rounds, roundMs }: ClusterWish): Promise<CycleFigure[]> {
  for (const contender of all) await sample(contender, 64, 3 * roundMs)
  const cases = [1, 64, 256].flatMap((clients) => all.map((contender) => ({ contender, clients, samples: [] as Sample[] })))
  for (let round = 0; round < rounds; round++) {
    for (const { contender, clients, samples } of cases) samples.push(await sample(contender, clients, roundMs))
  }
  return cases.map(({ contender: { product }, clients, samples }) => {
    const of = (name: keyof Sample) => spreadOf(samples.map((one) => one[name]))
    return { product, clients, perSecond: of('perSecond'), serverMicros: of('serverMicros'), clientMicros: of('clientMicros') }
  })
}

async function sample({ cycle, serverCpuMs }: Contender, clients: number, ms: number): Promise<Sample> {
  const [server, own, beganAt] = [await serverCpuMs(), process.cpuUsage(), performance.now()]
  const stop = load(cycle, clients)
  await delay(ms)
  const cycles = await stop()
  const { user, system } = process.cpuUsage(own)
  const perSecond = (1000 * cycles) / (performance.now() - beganAt)
  return { perSecond, clientMicros: (user + system) / cycles, serverMicros: (1000 * ((await serverCpuMs()) - server)) / cycles }
}

/** The snapshots that the server takes by itself. It is killed in the one after the last, so its log is as long as it gets. */
async function measureSnapshots({ full, rounds }: ClusterWish) {
  const untilWriting = async (wanted: boolean): Promise<number> => {
    while (readdirSync(full).some((name) => name.endsWith('.snap.tmp')) !== wanted) await delay(5)
    return performance.now()
  }
  const server = await serve(full)
  const idle = (await server.read()).residentBytes
  const stop = load(server.cycle, 64)
  await server.read('turns')
  const all = []
  for (let round = 0; round < rounds; round++) {
    const [beganAt, before] = [await untilWriting(true), await server.read()]
    const [endedAt, after] = [await untilWriting(false), await server.read()]
    all.push({ before, after, ms: endedAt - beganAt })
  }
  await untilWriting(true)
  await stop()
  await server.kill()
  return {
    idle,
    busy: median(all.map(({ after }) => after.residentBytes)),
    turnDuring: timed(all.map(({ after }) => after.turn)),
    turnBetween: timed(all.map(({ before }) => before.turn)),
    snapshotMs: spreadOf(all.map(({ ms }) => ms)),
  }
}

async function measureRestarts({ full, rounds }: ClusterWish): Promise<Timed> {
  const all: Timed<number>[] = []
  for (let round = 0; round < rounds; round++) {
    const beganAt = performance.now()
    const server = await serve(full)
    all.push({ clock: performance.now() - beganAt, cpu: (await server.read()).cpuMs })
    await server.kill()
  }
  return timed(all)
}

function timed(all: readonly Timed<number>[]): Timed {
  return { clock: spreadOf(all.map(({ clock }) => clock)), cpu: spreadOf(all.map(({ cpu }) => cpu)) }
}
