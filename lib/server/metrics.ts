import { OUTCOMES, type Outcome } from '../stores/raft/protocol.ts'
import type { ServerStatus } from './status.ts'

const BUCKETS_MS = [1, 2.5, 5, 10, 25, 50, 100, 250, 1000, Number.POSITIVE_INFINITY]

/** What follows a metric's name, and the value. */
type Sample = readonly [suffix: string, value: number]

/** Prometheus's text format. It names no record, so it needs no secret. */
export class Metrics {
  pauses = 0
  readonly #outcomes = new Map<Outcome, number>(OUTCOMES.map((outcome) => [outcome, 0]))
  readonly #buckets = BUCKETS_MS.map((ms) => ({ ms, count: 0 }))
  #totalMs = 0

  countCommand(outcome: Outcome, ms: number): void {
    this.#outcomes.set(outcome, (this.#outcomes.get(outcome) ?? 0) + 1)
    for (const bucket of this.#buckets) if (ms <= bucket.ms) bucket.count++
    this.#totalMs += ms
  }

  text(status: ServerStatus, clients: { readonly connections: number; readonly waiters: number }): string {
    const outcomes = [...this.#outcomes].map(([outcome, count]): Sample => [`{outcome="${outcome}"}`, count])
    const durations: Sample[] = [
      ...this.#buckets.map(({ ms, count }): Sample => [`_bucket{le="${Number.isFinite(ms) ? ms / 1000 : '+Inf'}"}`, count]),
      ['_sum', this.#totalMs / 1000],
      ['_count', this.#buckets.at(-1)?.count ?? 0],
    ]
    return [
      gauge('alonce_ready', '1 if the server grants locks.', Number(status.status === 'ready')),
      gauge('alonce_leader', '1 if this member leads.', Number(status.role === 'leader')),
      gauge(
        'alonce_members_silent',
        'Members that do not answer this one.',
        status.members.filter(({ silence }) => silence).length,
      ),
      gauge('alonce_certificate_end_seconds', 'Epoch time; 0 without TLS.', (status.certificateEndsAtMs ?? 0) / 1000),
      gauge('alonce_term', 'The term of Raft.', status.term),
      gauge('alonce_applied_index', 'The last entry of the log that is applied.', status.appliedIndex),
      gauge('alonce_records', 'Records of locks and operations.', status.records),
      gauge('alonce_record_bytes', 'Their size.', status.recordBytes),
      gauge('alonce_disk_free_bytes', 'Room in the data folder.', status.freeBytes),
      gauge('alonce_connections', 'Connections of the library.', clients.connections),
      gauge('alonce_waiters', 'Calls that wait for a lock or a result.', clients.waiters),
      gauge('process_resident_memory_bytes', 'Memory of the process.', process.memoryUsage.rss()),
      family('counter', ['alonce_pauses_total', 'How often the process has stood still.'], [['', this.pauses]]),
      family('counter', ['alonce_commands_total', 'Commands, by what came of them.'], outcomes),
      family('histogram', ['alonce_command_seconds', 'From the arrival of a command to its answer.'], durations),
    ].join('')
  }
}

const gauge = (name: string, help: string, value: number): string => family('gauge', [name, help], [['', value]])

const family = (type: string, [name, help]: readonly [string, string], samples: readonly Sample[]): string =>
  `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${samples.map(([suffix, value]) => `${name}${suffix} ${value}\n`).join('')}`
