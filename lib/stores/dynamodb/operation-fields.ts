import type { AttributeValue } from '@aws-sdk/client-dynamodb'
import type { Crashed, Fence, OnceRecord, StoredResult } from '../../records/record.ts'
import { type Fields, map, number, type Optional, text, unreadable, withoutUndefined } from './fields.ts'
import type { CommonFields } from './item.ts'

export const STATUS: { readonly [status in NonNullable<OnceRecord['status']>]: string } = { 'in-progress': 'P', completed: 'C' }

/** An operation's own attributes. */
export const operationFields = (record: OnceRecord): Optional => ({
  s: text(record.status && STATUS[record.status]),
  o: text(record.owner),
  x: number(record.expiresAtMs),
  b: number(record.sinceMs),
  lb: text(record.label),
  le: text(record.tombstone?.error),
  n: number(record.attempt),
  fp: text(record.fingerprint),
  hd: number(record.hold ? 1 : undefined),
  cp: record.status === 'completed' ? undefined : map(record.checkpoints, text),
  e: number(record.epoch || undefined),
  cr: record.crashed && crashedField(record.crashed),
  tk: text(record.token),
  r: number(record.retainUntilMs),
  ...(record.result ? resultFields(record.result) : NO_RESULT),
})

const crashedField = ({ fence, attempt, expiresAtMs }: Crashed): AttributeValue => ({
  M: withoutUndefined({ f: number(fence), n: number(attempt), x: number(expiresAtMs) }),
})

export const resultFields = ({ form, codec, body, traceparent }: StoredResult): ResultFields => ({
  rf: text(form),
  rc: text(codec),
  rw: text(traceparent),
  rb: ArrayBuffer.isView(body) ? { B: body } : undefined,
  rp: ArrayBuffer.isView(body)
    ? undefined
    : { M: withoutUndefined({ o: text(body.owner), c: number(body.count), n: number(body.bytes), h: text(body.sha256) }) },
})

type ResultFields = { readonly [name in 'rf' | 'rc' | 'rw' | 'rb' | 'rp']: AttributeValue | undefined }

const NO_RESULT: ResultFields = { rf: undefined, rc: undefined, rw: undefined, rb: undefined, rp: undefined }

export function operationOf(fields: Fields, common: CommonFields): OnceRecord {
  const status = statusOf(fields)
  const owner = fields.text('o')
  const expiresAtMs = fields.number('x')
  if (status !== undefined) fields.needed(owner, 'o')
  if (status === 'in-progress') fields.needed(expiresAtMs, 'x')
  return {
    kind: 'once',
    ...common,
    tombstone: common.tombstone && { ...common.tombstone, error: fields.text('le') },
    status,
    owner,
    expiresAtMs,
    sinceMs: fields.number('b'),
    label: fields.text('lb'),
    attempt: fields.needed(fields.number('n'), 'n'),
    fingerprint: fields.text('fp'),
    hold: fields.number('hd') === undefined ? undefined : true,
    checkpoints: fields.map('cp', (inner, name) => inner.text(name)),
    epoch: fields.number('e') ?? 0,
    crashed: crashedOf(fields.nested('cr')),
    token: fields.text('tk'),
    retainUntilMs: status === 'completed' ? fields.needed(fields.number('r'), 'r') : undefined,
    result: status === 'completed' ? resultOf(fields) : undefined,
  }
}

const crashedOf = (fields: Fields | undefined): Crashed | undefined =>
  fields && {
    fence: fields.needed(fields.number('f'), 'f') as Fence,
    attempt: fields.needed(fields.number('n'), 'n'),
    expiresAtMs: fields.number('x'),
  }

function statusOf(fields: Fields): OnceRecord['status'] {
  const status = fields.text('s')
  if (status === undefined) return undefined
  if (status === STATUS['in-progress']) return 'in-progress'
  if (status === STATUS.completed) return 'completed'
  throw unreadable(fields.key, 'its status is unknown')
}

function resultOf(fields: Fields): StoredResult {
  const form = fields.text('rf')
  if (form !== 'value' && form !== 'error' && form !== 'unstorable') throw unreadable(fields.key, 'its result has no form')
  const codec = fields.needed(fields.text('rc'), 'rc')
  const traceparent = fields.text('rw')
  const body = fields.bytes('rb')
  if (body) return { form, codec, body, traceparent }
  const pointer = fields.nested('rp')
  if (!pointer) throw unreadable(fields.key, 'its result has no body')
  return {
    form,
    codec,
    traceparent,
    body: {
      owner: pointer.needed(pointer.text('o'), 'o'),
      count: pointer.needed(pointer.number('c'), 'c'),
      bytes: pointer.needed(pointer.number('n'), 'n'),
      sha256: pointer.needed(pointer.text('h'), 'h'),
    },
  }
}
