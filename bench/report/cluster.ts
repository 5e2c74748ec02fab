import type { Timed } from '../parts/cluster.ts'
import type { Results } from '../results.ts'
import { figure, spreadText } from '../statistics.ts'
import type { Goal } from './goal.ts'
import { table } from './markdown.ts'

export function clusterTables({ cluster }: Results): string {
  if (!cluster) return ''
  const cycles = table(
    ['lock and unlock, each write on disk', 'clients', 'a second', 'processor µs, server', 'processor µs, client'],
    cluster.cycles.map(({ product, clients, perSecond, serverMicros, clientMicros }) => [
      product,
      String(clients),
      ...[perSecond, serverMicros, clientMicros].map(spreadText),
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
  return `## A server of your own\n\n${cycles}\n\n${times}`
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
  ]
}
