import type { AlonceEvent, EventName } from '../lib/events.ts'

/** A record and not a list, so that the compiler finds missing names. */
const ALL: { readonly [name in EventName]: true } = {
  acquired: true,
  waited: true,
  held: true,
  renewed: true,
  'renewal-failed': true,
  released: true,
  'release-failed': true,
  lost: true,
  overdue: true,
  skipped: true,
  started: true,
  'took-over': true,
  replayed: true,
  rejected: true,
  mismatch: true,
  extended: true,
  'extend-failed': true,
  checkpointed: true,
  'checkpoint-failed': true,
  reconciled: true,
  'reconcile-failed': true,
  'refused-in-doubt': true,
  completed: true,
  'completion-failed': true,
  abandoned: true,
  'abandon-failed': true,
  'run-unprotected': true,
}

export const EVENT_NAMES = Object.keys(ALL) as readonly EventName[]

const PREFIX = 'alonce-event '

/** Writes an event as a line of a function's output. */
export const eventLine = (event: unknown): string => `${PREFIX}${JSON.stringify(event)}\n`

/** @returns `undefined` if the function itself printed the line */
export function parseEvent(line: string): AlonceEvent | undefined {
  return line.startsWith(PREFIX) ? (JSON.parse(line.slice(PREFIX.length)) as AlonceEvent) : undefined
}

/** `replayed once/charge (1 request, 3 ms)` */
export function describeEvent({ event, kind, key, operation, requests, durationMs, reason }: AlonceEvent): string {
  const what = kind === 'lock' ? key : `once/${operation ?? ''}`
  const cost = [
    requests === undefined ? '' : `${requests} ${requests === 1 ? 'request' : 'requests'}`,
    durationMs === undefined ? '' : `${Math.round(durationMs)} ms`,
    reason ?? '',
  ].filter((part) => part !== '')
  return `${event} ${what}${cost.length > 0 ? ` (${cost.join(', ')})` : ''}`
}
