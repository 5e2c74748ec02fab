import { type CycleFigure, THREE, type Timed } from '../parts/cluster.ts'
import type { Results } from '../results.ts'
import { figure, spreadText } from '../statistics.ts'
import type { Goal } from './goal.ts'
import { table } from './markdown.ts'

const NO_ETCD = '\n\netcd was skipped. Install it: `apt-get install etcd-server`'

const microsOf = ({ serverMicros, clientMicros }: CycleFigure): number => serverMicros.median + clientMicros.median

export function clusterTables({ cluster }: Results): string {
  if (!cluster) return ''
  const cycles = table(
    ['lock and unlock, each write on disk', 'clients', 'a second', 'processor µs, servers', 'client', 'together'],
    [...cluster.cycles, ...(cluster.three ?? [])].map((one) => [
      one.product,
      String(one.clients),
      ...[one.perSecond, one.serverMicros, one.clientMicros].map(spreadText),
      figure(microsOf(one)),
    ]),
  )
  const row = (what: string, { clock, cpu }: Timed): string[] => [what, spreadText(clock), spreadText(cpu)]
  const times = table(
    [`with ${cluster.records} records`, 'ms by the clock', 'ms of processor time'],
    [
      row('from the start after `kill -9` to the first lock and unlock', cluster.restart),
      row('longest turn of the event loop beside a snapshot', cluster.turnDuring),
      row('longest turn between two snapshots', cluster.turnBetween),
      ['a snapshot takes', spreadText(cluster.snapshotMs), '–'],
    ],
  )
  const skipped = cluster.three?.some(({ product }) => product === THREE.etcd) ? '' : NO_ETCD
  return `## A server of your own\n\n${cycles}${skipped}\n\n${times}`
}

export function clusterGoals({ cluster }: Results): Goal[] {
  if (!cluster) return []
  const server = `\`alonce serve\`, ${cluster.records} records`
  const within = (what: string, { clock }: Timed, ms: number): Goal => ({
    what: `${server}: ${what}`,
    goal: `≤ ${ms} ms`,
    measured: `${spreadText(clock)} ms`,
    met: clock.median <= ms,
  })
  const { idle, busy } = cluster.bytesPerRecord
  return [
    within('restart', cluster.restart, 2000),
    within('longest turn beside a snapshot', cluster.turnDuring, 10),
    {
      what: `${server}: resident memory of each, beyond key and result`,
      goal: '≤ 150 B',
      measured: `${figure(idle)} B after the start, ${figure(busy)} B under load`,
      met: Math.max(idle, busy) <= 150,
    },
    ...goalsOfThree(cluster.three ?? []),
  ]
}

function goalsOfThree(all: readonly CycleFigure[]): Goal[] {
  const of = (product: string, clients: number) => all.find((one) => one.product === product && one.clients === clients)
  const [ours, busy] = [of(THREE.alonce, 64), of(THREE.alonce, 256)]
  if (!ours || !busy) return []
  const beside = (product: string, least: number): Goal[] => {
    const theirs = of(product, 64)
    if (!theirs) return []
    const ratio = ours.perSecond.median / theirs.perSecond.median
    const what = `${THREE.alonce}, 64 clients: lock and unlock a second, beside ${product}`
    return [{ what, goal: `≥ ${least} ×`, measured: `${figure(ratio)} ×`, met: ratio >= least }]
  }
  return [
    ...beside(THREE.etcd, 12),
    ...beside(THREE.redlock, 2),
    {
      what: `${THREE.alonce}, 256 clients: processor time of a lock and unlock, members and client together`,
      goal: '≤ 60 µs',
      measured: `${figure(microsOf(busy))} µs`,
      met: microsOf(busy) <= 60,
    },
  ]
}
