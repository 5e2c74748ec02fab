import type { Command, ReplyTo } from '../../records/command.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import type { Fields } from './fields.ts'
import type { Reserve } from './memory.ts'
import { Problem, type Said, type Status } from './problem.ts'

/** A kind of record, as HTTP shows it. The router and the OpenAPI file both follow this. */
export interface Resource {
  /** `/v1/locks/{name}` */
  readonly path: string
  /** What each means: those in the path, and those of the query. */
  readonly parameters: { readonly [name: string]: string }
  /** `segments`: the parameters in the path, not decoded. @throws Problem, AlonceError `KEY_INVALID` */
  keyOf(segments: readonly string[], query: URLSearchParams): RecordKey
  readonly states: readonly string[]
  /** Without owners: whoever knows one can act in its name. */
  view(record: AlonceRecord | undefined, nowMs: number, reserve: Reserve): Promise<object>
  readonly actions: { readonly [name: string]: Action }
}

export interface Action {
  readonly summary: string
  readonly fields: readonly (keyof Fields)[]
  readonly statuses: readonly Status[]
  run(request: Fields & { readonly key: RecordKey }, execute: Execute, reserve: Reserve): Promise<Said>
}

/** `nowMs`: when it was applied, by the cluster's time. Clients are told durations only. */
export type Execute = <C extends Command>(command: C) => Promise<ReplyTo<C> & { readonly nowMs: number }>

type Plain = { readonly outcome: Status; readonly nowMs: number; readonly expiresAtMs?: number }

export const plainly = ({ outcome, expiresAtMs, nowMs }: Plain): Said => ({
  status: outcome,
  leaseMs: expiresAtMs && expiresAtMs - nowMs,
})

/** A request that comes again finds its first grant, which may have ended meanwhile: then it must not sound like one. */
export const granted = (reply: Required<Plain> & { readonly fence: number }, more: object = {}): Said =>
  reply.expiresAtMs > reply.nowMs
    ? { status: reply.outcome, fence: reply.fence, leaseMs: reply.expiresAtMs - reply.nowMs, ...more }
    : { status: 'stale' }

/** An empty part is an unset variable, most likely, and would make all callers one. */
export function decoded(segment: string): string {
  if (segment === '') throw new Problem('invalid', 'A part of the path is empty.')
  try {
    return decodeURIComponent(segment)
  } catch {
    throw new Problem('invalid', 'The URL has a "%" that is not part of a percent-encoding of UTF-8. Write it as %25.')
  }
}
