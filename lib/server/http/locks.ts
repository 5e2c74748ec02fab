import { escapePart, lockName } from '../../records/key.ts'
import type { AlonceRecord, Fence, RecordKey } from '../../records/record.ts'
import { Problem } from './problem.ts'
import { type Action, decoded, granted, plainly, type Resource } from './resource.ts'

const acquire: Action = {
  summary: 'Take the lock, if it is free',
  fields: ['owner', 'leaseMs', 'label', 'resent'],
  statuses: ['acquired', 'held', 'stale'],
  async run({ key, owner, leaseMs, label }, execute) {
    const reply = await execute({ type: 'lock.acquire', key, owner, leaseMs, label })
    if (reply.outcome === 'acquired') return granted(reply)
    if (reply.outcome === 'stale') return plainly(reply)
    const leftMs = Math.max(0, reply.holder.expiresAtMs - reply.nowMs)
    return { status: 'held', holder: { label: reply.holder.label, leaseMs: leftMs }, retryAfterMs: leftMs + 1 }
  },
}

const renew: Action = {
  summary: 'Keep the lock for longer',
  fields: ['owner', 'fence', 'leaseMs', 'resent'],
  statuses: ['renewed', 'lost', 'uncertain'],
  run: async ({ key, owner, fence, leaseMs }, execute) =>
    plainly(await execute({ type: 'lock.renew', key, owner, fence: fence as Fence, leaseMs })),
}

const release: Action = {
  summary: 'Give the lock back',
  fields: ['owner', 'resent'],
  statuses: ['released', 'lost', 'gone'],
  // `pending`: these clients don't say when they first sent their acquire, so a late copy is known only by its owner.
  run: async ({ key, owner }, execute) => plainly(await execute({ type: 'lock.release', key, owner, pending: true })),
}

/** As `lockName` writes a number, a boolean, a bigint, and the start of an array or object. */
const isValue = (text: string): boolean => String(Number(text)) === text || /^(true$|false$|-?\d+n$|[ao]\d+:)/.test(text)

/** The name as `lockName` writes it, so that the library means the same lock. */
function keyOf(segments: readonly string[]): RecordKey {
  lockName(segments.map(decoded)) // for its checks
  if (segments.some((text) => text.startsWith('=') && !isValue(decoded(text.slice(1)))))
    throw new Problem('invalid', 'Write what follows "=" as alonce ls does, such as =7 or =true: this would be another lock.')
  const partOf = (text: string): string =>
    text.startsWith('=') ? `=${escapePart(decoded(text.slice(1)))}` : escapePart(decoded(text))
  return `lock/${segments.map(partOf).join('/')}` as RecordKey
}

async function view(record: AlonceRecord | undefined, nowMs: number): Promise<object> {
  if (record?.kind !== 'lock') return { status: 'free' }
  const holders = (record.holder ? [record.holder] : Object.values(record.pool?.members ?? {}))
    .filter(({ expiresAtMs }) => expiresAtMs >= nowMs)
    .map(({ label, expiresAtMs }) => ({ label, leaseMs: expiresAtMs - nowMs }))
  return holders.length === 0 ? { status: 'free' } : { status: 'held', fence: record.fence, holders }
}

export const locks: Resource = {
  path: '/v1/locks/{name}',
  parameters: {
    name: "As alonce ls shows it after lock/: account/7 is the library's ['account', '7'], and account/=7 is ['account', 7]. With that / or = percent-encoded it is another lock, and generated clients encode both: with those, share only locks whose key is one text, and send that text.",
  },
  keyOf,
  states: ['free', 'held'],
  view,
  actions: { acquire, renew, release },
}
