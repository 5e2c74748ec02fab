export { AlonceError, type ErrorCode, InvariantError, isAlonceError } from './errors.ts'
export type { AlonceEvent, EventName, OnEvent } from './events.ts'
export type { CrashedAttempt, Reconcile, ReconcileDecision } from './idempotency/crashed-attempt.ts'
export type { LegacyOutcome, LegacyRecords } from './idempotency/legacy-records.ts'
export { type WithIdempotencyOptions, withIdempotency } from './idempotency/once.ts'
export { currentOperation, type Operation } from './idempotency/operation.ts'
export type { ErrorPolicy, IdempotencyOptions } from './idempotency/options.ts'
export { type Codec, jsonCodec } from './idempotency/result-encoding.ts'
export { type LeaseEnd, LeaseEndedError, type LeaseSignal } from './lease/ended.ts'
export type { LambdaContext } from './lease/invocation.ts'
export { acquireLock, tryAcquireLock } from './lock/acquire.ts'
export { currentLock } from './lock/current-lock.ts'
export type { Fenced, FencedOptions, FencedWrite } from './lock/fenced.ts'
export { type ElectionOptions, electLeader, type Leader, type LeaderHandler, observeLeader } from './lock/leader.ts'
export type { AcquiredLock, Lock } from './lock/lock.ts'
export type { AcquireOptions, LockOptions, TryAcquireOptions, WithLockOptions } from './lock/options.ts'
export { type ReleasedAll, releaseAll } from './lock/release-all.ts'
export { withLock } from './lock/with-lock.ts'
export { makeIdempotent, makeLocked } from './middleware/wrap.ts'
export type { Command, CommandType, Reply, ReplyTo, SendOptions } from './records/command.ts'
export type { KeyPart } from './records/key.ts'
export type { AlonceRecord, Fence, LockRecord, OnceRecord, RecordKey, StoredResult } from './records/record.ts'
export type { Interval } from './records/time.ts'
export { type Clock, type Random, type Runtime, systemRuntime, type Timer } from './runtime.ts'
export type { Capabilities, Store } from './stores/store.ts'
export {
  type GuardItem,
  type TokenCompletion,
  type Transacted,
  type TransactItem,
  TransactionRefusedError,
  type Transactions,
  type Within,
} from './stores/transaction.ts'
