import type {
  AlonceRecord,
  Crashed,
  ExclusiveHolder,
  Fence,
  Intervention,
  Member,
  Pool,
  StoredResult,
  Tombstone,
  Waiter,
  Withdrawal,
} from '../../records/record.ts'
import { dictionary, list, type Optional, optional, struct, union } from './codec-shapes.ts'
import { boolean, branded, choice, type Format, number, text } from './codec-values.ts'

export const fence: Format<Fence> = branded<number, Fence>(number)
export const crashed: Optional<Crashed> = optional(struct<Crashed>({ fence, attempt: number, expiresAtMs: optional(number) }))
export const checkpoints: Format<{ readonly [name: string]: string }> = dictionary(text)
export const label: Optional<string> = optional(text)
const sinceMs = optional(number)

const body: Format<StoredResult['body']> = {
  write(out, value) {
    if (!ArrayBuffer.isView(value)) throw new RangeError('a result lies in its record, and can’t point elsewhere')
    out.bytes(value)
  },
  read: (from) => from.bytes(),
}

export const result: Format<StoredResult> = struct<StoredResult>({
  form: choice('value', 'error', 'unstorable'),
  codec: text,
  traceparent: optional(text),
  body,
})

const head = {
  fence,
  version: number,
  purgeAtMs: optional(number),
  tombstone: optional(struct<Tombstone>({ owner: text, atMs: number, reason: optional(text), label, error: optional(text) })),
  withdrawn: optional(list(struct<Withdrawal>({ owner: text, atMs: number }))),
  intervention: optional(struct<Intervention>({ fence, reason: text, by: optional(text), atMs: number })),
}

export const holder: Format<ExclusiveHolder> = struct<ExclusiveHolder>({
  owner: text,
  expiresAtMs: number,
  label,
  sinceMs,
  unclaimed: optional(choice(true)),
})
const member = struct<Member>({ fence, expiresAtMs: number, leaseMs: number, weight: number, label, sinceMs })

export const record: Format<AlonceRecord> = union<AlonceRecord, 'kind'>('kind', {
  lock: {
    ...head,
    holder: optional(holder),
    pool: optional(struct<Pool>({ limit: optional(number), weight: number, members: dictionary(member) })),
    queue: optional(list(struct<Waiter>({ owner: text, aliveUntilMs: number, leaseMs: number, label, sinceMs }))),
  },
  once: {
    ...head,
    status: optional(choice('in-progress', 'completed')),
    owner: optional(text),
    sinceMs,
    label,
    attempt: number,
    epoch: number,
    expiresAtMs: optional(number),
    retainUntilMs: optional(number),
    fingerprint: optional(text),
    hold: optional(boolean),
    checkpoints,
    result: optional(result),
    crashed,
    token: optional(text),
  },
})
