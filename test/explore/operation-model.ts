import type { OnceForget, OnceSettle, OnceUnhold } from '../../lib/records/command.ts'
import type { Fence, OnceRecord, RecordKey, StoredResult } from '../../lib/records/record.ts'
import { ALIVE, IN, NAMED } from './attempt.ts'
import { type Complete, FENCE, NOW, PAST } from './instants.ts'
import { commandOf, firstAsk, heard, movesOf, RETAIN_MS, type Request } from './operation-caller.ts'
import { operationChecks } from './operation-checks.ts'
import { describe, nameOf, roleOf, settled, shapeOf } from './operation-record.ts'
import type { Ending, Subject } from './subject.ts'

/** Callers of one idempotent operation. */
export const operations = (): Subject<OnceRecord, Request> => ({
  firstAsk,
  movesOf,
  heard,
  commandOf,
  settled,
  nameOf,
  shapeOf,
  roleOf,
  describe,
  endings,
  judge: operationChecks(),
  sightOf: (record, owner) =>
    (record.owner === owner ? IN : 0) |
    (record.owner === owner && record.status === 'in-progress' && (record.expiresAtMs ?? 0) >= NOW ? ALIVE : 0) |
    (record.withdrawn?.some((withdrawal) => withdrawal.owner === owner) ? NAMED : 0),
  heldBy: ({ status, hold, owner = '', crashed }) =>
    status === 'in-progress' && hold ? { owner, isAware: crashed !== undefined } : undefined,
  intervention(type, fence, by) {
    const step = { key: 'once/x/y' as RecordKey, owner: 'operator', fence, reason: undefined, by }
    if (type === 'once.unhold') return { ...step, type } satisfies Complete<OnceUnhold>
    if (type === 'once.settle')
      return {
        ...step,
        type,
        result: SETTLED,
        retainMs: RETAIN_MS,
        unlessCompleted: undefined,
        orFailed: true,
      } satisfies Complete<OnceSettle>
    return { ...step, type: 'once.forget', unlessCompleted: undefined } satisfies Complete<OnceForget>
  },
  others: [FREE, { ...FREE, status: 'in-progress', owner: 'runner', expiresAtMs: NOW }],
})

const FREE: OnceRecord = { kind: 'once', fence: FENCE as Fence, version: FENCE, attempt: 1, checkpoints: {}, epoch: 0 }
const SETTLED: StoredResult = { form: 'value', codec: 'operator', body: new Uint8Array() }

function* endings(record: OnceRecord): Generator<Ending<OnceRecord>> {
  const { status, owner = '', expiresAtMs = 0, retainUntilMs = 0 } = record
  if (status === 'in-progress' && expiresAtMs >= NOW)
    yield { say: `${owner}'s lease ends`, owner, after: { ...record, expiresAtMs: PAST } }
  if (status === 'completed' && retainUntilMs >= NOW)
    yield { say: `${owner}'s result is kept no longer`, owner, after: { ...record, retainUntilMs: PAST } }
}
