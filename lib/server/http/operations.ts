import { downstreamKeyOf, fingerprintOf, isAccident, isNoId, onceKey } from '../../idempotency/key.ts'
import { type Codec, jsonCodec, recall, storedValue } from '../../idempotency/result-encoding.ts'
import { canonicalKey } from '../../records/key.ts'
import type { AlonceRecord, OnceRecord, RecordKey, StoredResult } from '../../records/record.ts'
import { bufferOf } from '../../stores/raft/codec-bytes.ts'
import { MAX_RESULT_BYTES } from '../../stores/raft/protocol.ts'
import type { Reserve } from './memory.ts'
import { Problem, type Said } from './problem.ts'
import { type Action, decoded, granted, plainly, type Resource } from './resource.ts'

const MAX_OPERATION_CHARS = 128
/** Attempts end long before their leases do, as a rule. */
const MAX_RETRY_AFTER_MS = 5000

/** The library reads what this writes, and the other way round. */
const exactJson: Codec = {
  id: jsonCodec.id,
  encode: (value) => Buffer.from(value as string),
  decode: (bytes) => (bytes.length === 0 ? undefined : bytes),
}

const begin: Action = {
  summary: 'Begin the operation, or get its result',
  fields: ['owner', 'leaseMs', 'fingerprint', 'retainFailedMs', 'downstream', 'hold', 'label', 'resent'],
  statuses: ['started', 'completed', 'in-progress', 'stuck', 'stale', 'mismatch'],
  async run({ key, owner, leaseMs, fingerprint: payload, retainFailedMs: retainMs, downstream, hold, label }, execute, reserve) {
    const fingerprint = payload === undefined ? undefined : fingerprintOf(payload)
    // Now: the name may be refused, and the caller is then told that nothing was changed.
    canonicalKey(['downstream', downstream])
    const reply = await execute({ type: 'once.begin', key, owner, leaseMs, retainMs, fingerprint, hold, label })
    if (reply.outcome === 'completed') return completed(reply.result, reserve)
    if (reply.outcome === 'in-progress') return running(reply, reply.nowMs)
    if (reply.outcome !== 'started') return plainly(reply)
    return granted(reply, {
      attempt: reply.attempt,
      downstreamKey: downstreamKeyOf({ record: key, epoch: reply.epoch, name: downstream }),
    })
  },
}

const extend: Action = {
  summary: 'Keep the operation for longer',
  fields: ['owner', 'leaseMs', 'resent'],
  statuses: ['extended', 'lost', 'uncertain'],
  run: async ({ key, owner, leaseMs }, execute) => plainly(await execute({ type: 'once.extend', key, owner, leaseMs })),
}

const complete: Action = {
  summary: 'Store the result',
  fields: ['owner', 'result', 'retainMs', 'resent'],
  statuses: ['completed', 'lost', 'uncertain', 'too-large'],
  async run({ key, owner, result: value, retainMs }, execute) {
    const result = await storedValue(value, exactJson, MAX_RESULT_BYTES)
    return plainly(await execute({ type: 'once.complete', key, owner, result, retainMs }))
  },
}

const abandon: Action = {
  summary: 'Give the operation back: it has failed, and may run again',
  fields: ['owner', 'retainFailedMs', 'resent'],
  statuses: ['abandoned', 'completed', 'lost', 'gone'],
  run: async ({ key, owner, retainFailedMs: retainMs }, execute) =>
    plainly(await execute({ type: 'once.abandon', key, owner, retainMs, pending: true })),
}

/** It has run, even if the library has stored an error, or a result that is no JSON. */
async function completed(stored: StoredResult, reserve: Reserve): Promise<Said> {
  reserve(unfoldedBytes(stored))
  const recalled = await recall(stored, exactJson, '').catch((error: unknown) => ({ kind: 'rethrow', error }) as const)
  if (recalled.kind === 'replay') return { status: 'completed', result: recalled.value ?? null }
  const { name, message, code, status, statusCode } = Object(recalled.error)
  return { status: 'completed', error: { name, message, code, status, statusCode } }
}

/** Gzip ends with that number (RFC 1952). */
function unfoldedBytes({ codec, body }: StoredResult): number {
  const bytes = bufferOf(body as Uint8Array)
  return codec.endsWith('+gzip') && bytes.length >= 4 ? bytes.readUInt32LE(bytes.length - 4) : bytes.length
}

function running({ expiresAtMs = 0, label }: Pick<OnceRecord, 'expiresAtMs' | 'label'>, nowMs: number): Said {
  const leaseMs = expiresAtMs - nowMs
  if (leaseMs < 0) return { status: 'stuck', holder: { label } }
  return { status: 'in-progress', holder: { label, leaseMs }, retryAfterMs: Math.min(leaseMs + 1, MAX_RETRY_AFTER_MS) }
}

function keyOf(segments: readonly string[], query: URLSearchParams): RecordKey {
  if (segments.length !== 2)
    throw new Problem('not-found', 'The path must name an operation and a key. Write a "/" in them as %2F.')
  const [operation = '', key] = segments.map(decoded)
  const scope = query.get('scope')
  if (operation.length > MAX_OPERATION_CHARS)
    throw new Problem('invalid', `An operation's name may have at most ${MAX_OPERATION_CHARS} characters.`)
  if (scope === '') throw new Problem('invalid', 'The scope is empty: it names the tenant or caller.')
  if (isNoId(key ?? '') || isAccident(scope ?? '') || operation === 'undefined')
    throw new Problem(
      'invalid',
      'The operation, key or scope is what a client sends for a missing value, or an unfilled template.',
    )
  return onceKey(operation, { key, ...(scope !== null && { scope }) })
}

async function view(record: AlonceRecord | undefined, nowMs: number, reserve: Reserve): Promise<object> {
  if (record?.kind !== 'once') return { status: 'free' }
  const { result, retainUntilMs = 0, expiresAtMs = 0, hold } = record
  if (result && retainUntilMs >= nowMs) return completed(result, reserve)
  return hold || expiresAtMs >= nowMs ? running(record, nowMs) : { status: 'free' }
}

export const operations: Resource = {
  path: '/v1/operations/{operation}/{key}',
  parameters: {
    operation: 'What is done: charge.',
    key: 'Which one: the id of the payment. It is hashed before it is stored.',
    scope: 'The tenant or caller. Equal keys of two scopes are two operations.',
  },
  keyOf,
  states: ['free', 'in-progress', 'stuck', 'completed'],
  view,
  actions: { begin, extend, complete, abandon },
}
