import { readdirSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { redisStore } from 'alonce/redis'
import { redisTo } from '../products/database-locks.ts'
import { median, spreadOf } from '../statistics.ts'
import { reportToParent } from './child.ts'
import type { ClusterFigures, ClusterWish, Timed } from './cluster.ts'
import { type Contender, measureCycles, redlockOn } from './cluster-cycles.ts'
import { cycleOn, load, type Served, serve } from './cluster-server.ts'

await reportToParent(async (wish: ClusterWish): Promise<ClusterFigures> => {
  const { records, keyAndResultBytes } = wish
  const empty = await serve(wish.empty)
  const emptyIdle = (await empty.read()).residentBytes
  const cycles = await measureCycles(contenders(empty, wish.redis), [1, 64, 256], wish)
  const emptyBusy = (await empty.read()).residentBytes
  await empty.kill()
  const { idle, busy, ...turns } = await measureSnapshots(wish)
  const each = (bytes: number): number => bytes / records - keyAndResultBytes
  const bytesPerRecord = { idle: each(idle - emptyIdle), busy: each(busy - emptyBusy) }
  return { records, cycles, ...turns, bytesPerRecord, restart: await measureRestarts(wish) }
})

function contenders(server: Served, url: string): Contender[] {
  const redis = redlockOn([url])
  return [
    { product: '`alonce serve`', cycle: server.cycle, serverCpuMs: async () => (await server.read()).cpuMs },
    { ...redis, product: 'Redis, Alonce', cycle: cycleOn(redisStore({ client: redisTo(url) })) },
    { ...redis, product: 'Redis, redlock' },
  ]
}

/** The snapshots that the server takes by itself. It is killed in the one after the last, so its log is as long as it gets. */
async function measureSnapshots({ full, rounds }: ClusterWish) {
  const untilWriting = async (wanted: boolean): Promise<number> => {
    while (readdirSync(full).some((name) => name.endsWith('.state.tmp')) !== wanted) await delay(5)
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
