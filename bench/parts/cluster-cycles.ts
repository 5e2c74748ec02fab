import { setTimeout as delay } from 'node:timers/promises'
import Redlock from 'redlock'
import { redisTo } from '../products/database-locks.ts'
import { spreadOf } from '../statistics.ts'
import type { ClusterPlan, CycleFigure } from './cluster.ts'
import { type Cycle, load } from './cluster-server.ts'

export interface Contender {
  readonly product: string
  readonly cycle: Cycle
  serverCpuMs(): Promise<number>
}

type Sample = Record<'perSecond' | 'serverMicros' | 'clientMicros', number>

export const total = async (all: readonly Promise<number>[]): Promise<number> => (await Promise.all(all)).reduce((a, b) => a + b)

export function redlockOn(urls: readonly string[]): Omit<Contender, 'product'> {
  const clients = urls.map((url) => redisTo(url))
  const redlock = new Redlock(clients, { retryCount: 0 })
  const cpuMsIn = (info: string): number =>
    [...info.matchAll(/used_cpu_(?:sys|user):([\d.]+)/g)].reduce((ms, [, s]) => ms + 1000 * Number(s), 0)
  return {
    cycle: async (key) => (await redlock.lock(key, 30_000)).unlock(),
    serverCpuMs: () => total(clients.map((client) => client.info('cpu').then(cpuMsIn))),
  }
}

/** In turns, so that what else the machine does hits all of them. */
export async function measureCycles(
  all: readonly Contender[],
  counts: readonly number[],
  { rounds, roundMs }: ClusterPlan,
): Promise<CycleFigure[]> {
  for (const contender of all) await warmUp(contender, roundMs)
  const cases = counts.flatMap((clients) => all.map((contender) => ({ contender, clients, samples: [] as Sample[] })))
  for (let round = 0; round < rounds; round++) {
    for (const { contender, clients, samples } of cases) samples.push(await sample(contender, clients, roundMs))
  }
  return cases.map(({ contender: { product }, clients, samples }) => {
    const of = (name: keyof Sample) => spreadOf(samples.map((one) => one[name]))
    return { product, clients, perSecond: of('perSecond'), serverMicros: of('serverMicros'), clientMicros: of('clientMicros') }
  })
}

/** Until then much of the processor time is the compiler's. */
const WARM_CYCLES = 30_000

async function warmUp(contender: Contender, roundMs: number): Promise<void> {
  for (let round = 0, cycles = 0; round < 8 && cycles < WARM_CYCLES; round++) {
    cycles += ((await sample(contender, 64, roundMs)).perSecond * roundMs) / 1000
  }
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
