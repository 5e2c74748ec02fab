import type { Mutant } from './mutant.ts'

/** By their file in `lib/`. */
const bugs = {
  'records/command.ts': [
    {
      name: 'another operator’s break counts as our re-sent one',
      find: ' || last.by !== by) return false',
      replace: ') return false',
    },
  ],
  'records/key.ts': [
    {
      name: 'a missing part makes a shared key',
      find: "      throw missing('undefined')",
      replace: "      return 'undefined'",
    },
    {
      name: 'parts of a key are joined without their lengths',
      find: 'return `${typeof part}${text.length}:${text}`',
      replace: 'return text',
    },
    {
      name: 'a lock’s name does not escape its separator',
      find: "(typeof part === 'string' ? escapePart(part) :",
      replace: "(typeof part === 'string' ? part :",
    },
  ],
  'records/lock-rules.ts': [
    {
      name: 'a live lease is taken over',
      find: 'earliest > holder.expiresAtMs',
      replace: 'earliest + 10_000 > holder.expiresAtMs',
    },
    {
      name: 'a takeover keeps the fence',
      find: '(record?.fence ?? moment.seed) + 1',
      replace: '(record?.fence ?? moment.seed + 1)',
    },
    {
      name: 'a re-sent acquire conflicts with itself',
      find: 'if (record && own) return same',
      replace: 'if (record && own && (false as boolean)) return same',
    },
    {
      name: 'a late renewal rewinds the expiry',
      find: 'Math.max(own.expiresAtMs, moment.latest + leaseMs)',
      replace: 'moment.latest + leaseMs',
    },
    {
      name: 'a renewal does not check the owner',
      find: 'const own = grantOf(record, owner)\n',
      replace: 'const own = grantOf(record, record?.holder?.owner ?? owner)\n',
    },
    {
      name: 'a release does not check the owner',
      find: 'if (record?.holder?.owner === owner) return',
      replace: 'if (record?.holder) return',
    },
    {
      name: 'a second release is answered “lost”',
      find: 'const hasLeft = !record?.holder && last?.owner === owner',
      replace: 'const hasLeft = record?.holder && last?.owner === owner',
    },
    {
      name: 'a re-sent release is answered “lost”',
      find: "moment.resent ? 'gone' : 'lost'",
      replace: "moment.resent ? 'lost' : 'lost'",
    },
    {
      name: 'a re-sent renewal is answered “lost”',
      find: "moment.resent ? 'uncertain' : 'lost'",
      replace: "moment.resent ? 'lost' : 'lost'",
    },
    {
      name: 'a late duplicate of an acquire revives a released lock',
      find: '!queued && record && isLate(record, command.owner, moment)',
      replace: 'false as boolean',
    },
    {
      name: 'a break hits a newer holder',
      find: 'const holder = record?.fence === command.fence ? record.holder : undefined',
      replace: 'const holder = record?.holder',
    },
    {
      name: 'the next grant deletes the note of an operator’s break',
      find: 'const left = { tombstone, intervention,',
      replace: 'const left = { tombstone, intervention: intervention && undefined,',
    },
    {
      name: 'a semaphore grants one permit too many',
      find: 'pool.weight + share.weight <= (share.limit ?? Number.POSITIVE_INFINITY)',
      replace: 'pool.weight + share.weight <= (share.limit ?? Number.POSITIVE_INFINITY) + 1',
    },
    {
      name: 'an exclusive lock is granted beside shared holders',
      find: "if (member) return { holder: member, because: 'shared' }",
      replace: "if (member && (false as boolean)) return { holder: member, because: 'shared' }",
    },
    {
      name: 'a shared lock is granted beside an exclusive holder',
      find: 'if (holder && !hasEnded(holder, earliest)) return { holder }',
      replace: 'if (holder && !share && !hasEnded(holder, earliest)) return { holder }',
    },
    {
      name: 'readers overtake a waiting writer',
      find: 'const first = queue?.length ?',
      replace: 'const first = queue?.length && !share ?',
    },
    {
      name: 'a released permit stays in the sum of weights',
      find: 'weight: pool.weight - (memberOf(pool, owner)?.weight ?? 0)',
      replace: 'weight: pool.weight',
    },
    {
      name: 'a live permit is evicted to make room',
      find: '([, member]) => earliest <= member.expiresAtMs',
      replace: '([, member]) => earliest + 10_000 <= member.expiresAtMs',
    },
    {
      name: 'readers and permits share a lock',
      find: '  isAlike(pool, share) &&',
      replace: '',
    },
    {
      name: 'a re-sent request queues twice',
      find: 'if (known) {',
      replace: 'if (known && (false as boolean)) {',
    },
    {
      name: 'a release hands the lock over to the last waiter',
      find: 'const [head, ...queue] = record.queue ?? []',
      replace: 'const [head, ...queue] = [...(record.queue ?? [])].reverse()',
    },
    {
      name: 'a hand-over keeps the fence',
      find: 'const fence = (record.fence + 1) as Fence',
      replace: 'const fence = record.fence',
    },
    {
      name: 'dead waiters block the queue',
      find: 'earliest <= waiter.aliveUntilMs',
      replace: 'earliest <= waiter.aliveUntilMs + 1e9',
    },
    {
      name: 'the first fair grant creates no queue',
      find: 'queueMs === undefined ? undefined : []',
      replace: 'undefined',
    },
  ],
  'records/operation-rules.ts': [
    {
      name: 'the next attempt deletes the note of an operator’s forget',
      find: '    intervention: record?.intervention,',
      replace: '',
    },
    {
      name: 'a completion does not check the owner',
      find: 'if (!record || record.owner !== command.owner) return same(record, unowned(moment))\n  if (record.status',
      replace: 'if (!record) return same(record, unowned(moment))\n  if (record.status',
    },
    {
      name: 'an abandonment deletes a completed record',
      find: "    if (record.status === 'completed') return same(record, { outcome: 'completed' })\n    if (command.unanswered",
      replace: '    if (command.unanswered',
    },
    {
      name: 'an abandonment does not check the owner',
      find: 'if (record && record.owner === command.owner) {',
      replace: 'if (record && record.owner) {',
    },
    {
      name: 'an attempt on hold runs again',
      find: 'record.hold === true && (!command.reconcile || differs(record, command))',
      replace: 'false as boolean',
    },
    {
      name: 'a re-sent begin waits for itself',
      find: 'if (record && isRunBy(record, command.owner)) return same(record, started(record, false))',
      replace: '',
    },
    {
      name: 'a different payload gets the stored result',
      find: "if (differs(record, command)) return { outcome: 'mismatch'",
      replace: "if (false as boolean) return { outcome: 'mismatch'",
    },
    {
      name: 'a late duplicate of a begin runs again',
      find: 'if (isGhost(record, command.owner, moment))',
      replace: 'if (false as boolean)',
    },
    {
      name: 'a result is replayed after its retention',
      find: "if (record.status === 'completed') return asOfMs <= (record.retainUntilMs ?? 0)",
      replace: "if (record.status === 'completed') return true",
    },
    {
      name: 'a re-sent completion is answered “lost”',
      find: "outcome: moment.resent ? 'uncertain' : 'lost',\n})",
      replace: "outcome: moment.resent ? 'lost' : 'lost',\n})",
    },
    {
      name: 'an extension shortens the lease',
      find: 'Math.max(record.expiresAtMs ?? 0, moment.latest + command.leaseMs)',
      replace: 'moment.latest + command.leaseMs',
    },
    {
      name: 'an in-progress record is deleted before its lease ends',
      find: 'purgeAt(record?.epoch, moment, moment.latest + Math.max(command.leaseMs, command.retainMs))',
      replace: 'moment.latest',
    },
    {
      name: 'a record on hold is deleted by TTL',
      find: 'purgeAtMs: hold ? undefined : ',
      replace: 'purgeAtMs: ',
    },
    {
      name: 'a transaction takes an earlier completion for its own',
      find: 'const byAnother = command.token !== undefined && command.token !== record.token',
      replace: 'const byAnother = false as boolean',
    },
    {
      name: 'a reconciling attempt takes over a live one',
      find: 'return isHeldAgainst(record, command) || asOfMs <= (record.expiresAtMs ?? 0)',
      replace: 'return isHeldAgainst(record, command) || (!command.reconcile && asOfMs <= (record.expiresAtMs ?? 0))',
    },
    {
      name: 'a re-sent begin does not report the crashed attempt',
      find: 'crashed: mustReconcile ? crashedIn(record) : undefined,',
      replace: 'crashed: undefined,',
    },
    {
      name: 'reconcile is asked about an attempt that has only asked itself',
      find: '= crashed ?? { fence,',
      replace: '= undefined ?? { fence,',
    },
  ],
  'stores/dynamodb/clock.ts': [
    {
      name: 'DynamoDB: a takeover does not wait for the clock guard',
      find: 'earliest: earliest - this.#guardMs',
      replace: 'earliest',
    },
  ],
  'stores/dynamodb/errors.ts': [
    {
      name: 'a transaction conflict is not retried',
      find: "  'TransactionConflict',\n",
      replace: '',
    },
    {
      name: 'a refused item is reported under the wrong index',
      find: 'index: index - 1,',
      replace: 'index,',
    },
  ],
  'stores/dynamodb/execute.ts': [
    {
      name: 'DynamoDB: after one refusal every write compares versions',
      find: 'wasConditional = write !== undefined',
      replace: 'wasConditional = true',
    },
    {
      name: 'DynamoDB: a conditional write is repeated for ever where only the function can decide',
      find: 'wasConditional = write !== undefined',
      replace: 'wasConditional = false && write !== undefined',
    },
  ],
  'stores/dynamodb/large-values.ts': [
    {
      name: 'DynamoDB: a damaged result is replayed',
      find: ' || sha256(bytes) !== pointer.sha256',
      replace: '',
    },
    {
      name: 'DynamoDB: a large checkpoint is stored in the head item',
      find: 'const MAX_CHECKPOINT_BYTES_IN_HEAD = 256',
      replace: 'const MAX_CHECKPOINT_BYTES_IN_HEAD = 300_000',
    },
  ],
  'stores/dynamodb/lock-writes.ts': [
    {
      name: 'DynamoDB: a new permit does not check the limit',
      find: "'attribute_exists(pl) AND w <= :room'",
      replace: "'attribute_exists(pl) AND :room <= :room'",
    },
    {
      name: 'DynamoDB: a re-sent request queues twice',
      find: "'NOT contains(q, :o)', 'size(q) < :most'",
      replace: "'size(q) < :most'",
    },
    {
      name: 'DynamoDB: an exclusive lock is granted beside shared holders',
      find: "const NO_MEMBERS = '(attribute_not_exists(h) OR size(h) = :zero)'",
      replace: "const NO_MEMBERS = '(attribute_not_exists(h) OR size(h) >= :zero)'",
    },
    {
      name: 'DynamoDB: an acquire ignores the queue',
      find: "const NO_QUEUE = '(attribute_not_exists(q) OR size(q) = :zero)'",
      replace: "const NO_QUEUE = '(attribute_not_exists(q) OR size(q) >= :zero)'",
    },
    {
      name: 'DynamoDB: the first fair grant creates no queue',
      find: '...(queues ? OPEN_QUEUE : [])',
      replace: '',
    },
    {
      name: 'DynamoDB: a waiter that has seen the holder tries to acquire before it queues',
      find: "return command.hint === 'queue' ? enqueueWrite(command, 'holder', moment) : undefined",
      replace: 'return undefined',
    },
  ],
  'stores/dynamodb/operation-fields.ts': [
    {
      name: 'DynamoDB: the trace is not stored',
      find: 'rw: text(traceparent)',
      replace: 'rw: text(traceparent && undefined)',
    },
  ],
  'stores/dynamodb/operation-writes.ts': [
    {
      name: 'DynamoDB: a completion does not check the owner',
      find: "const RUNNING = ['sv = :sv', 's = :running', 'o = :o'] as const",
      replace: "const RUNNING = ['sv = :sv', 's = :running'] as const",
    },
    {
      name: 'DynamoDB: a transaction’s token is not stored',
      find: "'tk = :tk'",
      replace: "'tz = :tk'",
    },
    {
      name: 'DynamoDB: a transaction does not check the operation’s owner',
      find: "when: [...RUNNING, 'x <= :r', NEVER_FORGOTTEN],",
      replace: "when: ['sv = :sv', 's = :running', '(o = :o OR o <> :o)', 'x <= :r', NEVER_FORGOTTEN],",
    },
  ],
  'stores/dynamodb/resend.ts': [
    {
      name: 'DynamoDB: a write after a lost answer does not count as re-sent',
      find: 'if (request.writes && mayBeApplied(verdict, log)) call.resent = true',
      replace: '',
    },
  ],
  'stores/dynamodb/transact.ts': [
    {
      name: 'a re-sent transaction that an item refuses is answered “refused”',
      find: "call.resent ? { outcome: 'uncertain' } : { outcome: 'refused', ...answer.by }",
      replace: "{ outcome: 'refused', ...answer.by }",
    },
    {
      name: 'a guard does not check the fence',
      find: '(#o = :owner AND #f = :fence) OR',
      replace: '(#o = :owner AND #f <> :owner) OR',
    },
  ],
  'stores/server-clock.ts': [
    {
      name: 'a stopped clock prolongs the trust in a lease',
      find: 'const age = longest(sent, now)',
      replace: 'const age = shortest(sent, now)',
    },
  ],
  'lease/invocation.ts': [
    {
      name: 'the lease outlives the invocation',
      find: 'Math.min(leaseMs, this.leftMs(now) + KILL_GRACE_MS)',
      replace: 'leaseMs',
    },
    {
      name: 'a lease ends before Lambda has killed the function',
      find: 'const KILL_GRACE_MS = 1000',
      replace: 'const KILL_GRACE_MS = 0',
    },
  ],
  'lease/expiry.ts': [
    {
      name: 'a lease is counted on by a clock that was set back',
      find: '!wasSetBack(this.#store.runtime.clock, from)',
      replace: '(true as boolean)',
    },
    {
      name: 'a lease is counted on though the store’s time has passed its end',
      find: 'countedMs <= this.#atMs - earliest',
      replace: '(true as boolean)',
    },
  ],
  'lease/lease.ts': [
    {
      name: 'a lock counts as held after its lease has ended',
      find: "if (this.recordLeftMs(now) <= 0) return 'expired'",
      replace: 'if (this.recordLeftMs(now) <= 0) return undefined',
    },
    {
      name: 'the end of the invocation is not told',
      find: "if (this.#held.limit.workLeftMs(now) <= (isTrusted ? 0 : marginMs(this.#held.leaseMs))) return 'deadline'",
      replace: '',
    },
    {
      name: 'a call that runs for ever is not told',
      find: 'this.ageMs(now) >= OVERDUE_MS',
      replace: '(false as boolean)',
    },
    {
      name: 'a signal aborts what the caller still reads',
      find: '    this.#isSilent ||= !this.hasEndedEarly\n',
      replace: '',
    },
    {
      name: 'a late answer to a renewal counts for the end of the lease',
      find: "if (this.#end) return\n    if (reply.outcome === 'lost' || reply.outcome === 'uncertain') {\n      if (!this.#isPaused && !this.#isKept) throw",
      replace: "if (reply.outcome === 'lost' || reply.outcome === 'uncertain') {\n      if (true as boolean) throw",
    },
    {
      name: 'a lease is not renewed',
      find: 'if (this.#renewInMs(now) <= 0)',
      replace: 'if (this.#renewInMs(now) <= -1e9)',
    },
    {
      name: 'a refused transaction ends the renewals',
      find: '    this.#isPaused = false\n    this.#arm(this.#now())',
      replace: '    this.#isPaused = false',
    },
  ],
  'lock/record-reader.ts': [
    {
      name: 'a waiter trusts a stale read',
      find: 'return isStale(this.answerMs, this.#quickestMs)',
      replace: 'return isStale(0, this.#quickestMs)',
    },
  ],
  'lock/waiting.ts': [
    {
      name: 'a waiter reads again after its deadline',
      find: "return this.#isOver() ? 'unknown' : this.#reader.read()",
      replace: 'return this.#reader.read()',
    },
    {
      name: 'an outage while the lock looks free ends the wait',
      find: 'if (this.#leftMs() <= 0) throw error',
      replace: 'throw error',
    },
    {
      name: 'a waiter that gives up stays in the queue',
      find: 'if (this.#place?.taken) await this.#takeBack()',
      replace: '',
    },
    {
      name: 'a waiting writer does not queue before readers',
      find: "if (held.because !== 'shared' || this.#request.share || this.#place) return { held }",
      replace: 'return { held }',
    },
  ],
  'lock/back-off.ts': [
    {
      name: 'many waiters read as often as a single one',
      find: 'if (losses <= 0) return CALM_CAP_MS',
      replace: 'if (losses <= Number.MAX_SAFE_INTEGER) return CALM_CAP_MS',
    },
    {
      name: 'waiters still read rarely when few are left',
      find: 'losses < 2 * RECENT ? 1',
      replace: 'losses > 0 ? 1',
    },
    {
      name: 'waiters wake repeatedly for the end of the same lease',
      find: 'backOff: { ...backOff, wokenForExpiryMs: holder.expiresAtMs }',
      replace: 'backOff',
    },
  ],
  'lock/current-lock.ts': [
    {
      name: 'code waits for a lock that it holds itself',
      find: '  return own\n}\n\ninterface Exposing',
      replace: '  return undefined\n}\n\ninterface Exposing',
    },
  ],
  'lock/fenced.ts': [
    {
      name: 'a fenced write forgets the caller’s condition',
      find: 'ConditionExpression ? `${enclosed(ConditionExpression)} AND ${condition}` : condition',
      replace: 'condition',
    },
    {
      name: 'a fenced write is refused by its own fence',
      find: '${name} <= ${value})`',
      replace: '${name} < ${value})`',
    },
  ],
  'lock/leader.ts': [
    {
      name: 'a stopped leader releases the lock before its work ends',
      find: 'await resultOf(() => handler.onLeading',
      replace: 'void resultOf(() => handler.onLeading',
    },
  ],
  'lock/queue-place.ts': [
    {
      name: 'a waiter in the queue never sends a sign of life',
      find: 'return ageMs + waitMs > this.#signMs * DUE_AT_LATEST_AFTER',
      replace: 'return false',
    },
    {
      name: 'a waiter sends a sign of life just before its turn',
      find: 'return ageMs + waitMs > this.#signMs * DUE_AT_LATEST_AFTER',
      replace: 'return true',
    },
    {
      name: 'the last waiter assumes that another follows',
      find: 'queue.length > 0 || (this.#taken?.ahead ?? 0) < FEW',
      replace: 'true',
    },
  ],
  'lock/several-keys.ts': [
    {
      name: 'several locks are taken in the caller’s order',
      find: '.toSorted((a, b) => (a.name < b.name ? -1 : 1))',
      replace: '',
    },
    {
      name: 'a refusal of one of several locks keeps the others',
      find: 'await giveBack(taken)\n      return',
      replace: 'return',
    },
  ],
  'idempotency/attempt.ts': [
    {
      name: 'a hold is lifted when the function is not called after its reconciliation',
      find: 'if (this.claim.call.plan.reconcile && this.claim.started.crashed) this.isInDoubt = true',
      replace: '',
    },
    {
      name: 'an attempt that was taken over reports success',
      find: 'if (await wasReplaced(this.claim, outcome)) return successorsOutcome(this.claim)',
      replace: '',
    },
    {
      name: 'an attempt completes again after its transaction',
      find: 'if (!within) return transacted.value',
      replace: 'if (!within) return successorsOutcome(this.claim)',
    },
    {
      name: 'a failure after the transaction abandons the record',
      find: "else if (isOpen || transacted.outcome === 'uncertain') await",
      replace: 'else await',
    },
  ],
  'idempotency/begin.ts': [
    {
      name: 'a call that was refused runs unprotected in an outage',
      find: '|| isRefused ||',
      replace: '||',
    },
    {
      name: 'a replay does not name the trace of its result',
      find: 'traceparent: found.result.traceparent, ',
      replace: '',
    },
  ],
  'idempotency/checkpoints.ts': [
    {
      name: 'the next attempt runs a finished checkpoint again',
      find: 'this.#stored.get(name) ?? (own && this.#encoded.get(name))',
      replace: 'own && this.#encoded.get(name)',
    },
    {
      name: 'a checkpoint after a takeover does not throw',
      find: '(error instanceof InvariantError || lease.end)) throw',
      replace: 'error instanceof InvariantError) throw',
    },
    {
      name: 'a checkpoint that can’t be stored fails the attempt',
      find: "      this.#report('checkpoint-failed', timing ?? this.#claim.startTiming(), error)\n      return undefined",
      replace: "      this.#report('checkpoint-failed', timing ?? this.#claim.startTiming(), error)\n      throw error",
    },
  ],
  'idempotency/once.ts': [
    {
      name: 'a crashed attempt runs again without reconciliation',
      find: '= decide && started.crashed ?',
      replace: '= decide && !started ?',
    },
  ],
  'idempotency/options.ts': [
    {
      name: 'an error in tracing fails the operation',
      find: "askHook('traceparent', active, undefined)",
      replace: 'active()',
    },
  ],
  'idempotency/predecessor.ts': [
    {
      name: 'an operation that the previous library completed runs again',
      find: "return { kind: 'replay', value: earlier.value }",
      replace: 'return undefined',
    },
    {
      name: 'an outage of the previous library’s table is ignored',
      find: "isAlonceError(thrown, 'STORE_UNAVAILABLE') && plan.onStoreUnavailable === 'run-unprotected'",
      replace: "isAlonceError(thrown, 'STORE_UNAVAILABLE')",
    },
  ],
  'idempotency/reconcile.ts': [
    {
      name: 'a failed reconciliation gives the record back',
      find: "    claim.report('reconcile-failed', details())\n    attempt.stop()",
      replace:
        "    claim.report('reconcile-failed', details())\n    attempt.stop()\n    await giveBack(claim.call, { owner: claim.owner })",
    },
  ],
  'middleware/batch/in-order.ts': [
    {
      name: 'a message group continues after its first failure',
      find: "verdicts[earlier]?.as === 'done'",
      replace: "verdicts[earlier]?.as !== 'out-of-time'",
    },
  ],
  'middleware/batch/runner.ts': [
    {
      name: 'duplicates in one batch run at once',
      find: 'key && `key ${key}`',
      replace: 'key && undefined',
    },
    {
      name: 'a batch starts messages when its time is up',
      find: '=> leftMs() > minRemainingMs',
      replace: '=> leftMs() > 0 - minRemainingMs',
    },
    {
      name: 'a redelivered message is not read first',
      find: 'source.isRetry(record) ?',
      replace: '(false as boolean) ?',
    },
    {
      name: 'a handler changes the key of another message',
      find: 'key: fixed(() => snapshotOf(key([record]))),',
      replace: 'key: () => key([record]),',
    },
    {
      name: 'a failed record without an identifier counts as done',
      find: "verdict.as === 'unstored') return []",
      replace: "verdict.as === 'unstored' || !source.identifier(record ?? ({} as R))) return []",
    },
  ],
  'middleware/batch/handlers.ts': [
    {
      name: 'an SQS fair queue is treated as a FIFO queue',
      find: 'attributes?.SequenceNumber !== undefined',
      replace: 'attributes?.MessageGroupId !== undefined',
    },
    {
      name: 'a stream continues after its first failure',
      find: 'const [lowest] = failed.sort(byNumber)',
      replace: 'const lowest = failed.sort(byNumber).at(-1)',
    },
  ],
  'middleware/decorators.ts': [
    {
      name: 'a decorated method loses its this',
      find: 'return protect(first as Method)',
      replace: 'return protect((first as Method).bind(undefined))',
    },
    {
      name: 'a legacy decorator does nothing',
      find: 'descriptor.value = protect(descriptor.value)',
      replace: '',
    },
  ],
  'middleware/http/exchange.ts': [
    {
      name: 'a response after the end of its lease hides the newer one',
      find: 'if (outcome !== kept) return answers.replay(outcome)',
      replace: 'if (outcome === undefined) return answers.replay(outcome)',
    },
  ],
  'middleware/http/fetch.ts': [
    {
      name: 'a binary response is replayed as text',
      find: "new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })",
      replace: "new TextDecoder('utf-8', { ignoreBOM: true })",
    },
  ],
  'middleware/http/lambda.ts': [
    {
      name: 'cookies are replayed',
      find: 'const { cookies: _, ...rest } = answer',
      replace: 'const { ...rest } = answer',
    },
    {
      name: 'a replayed response is not marked',
      find: "headers: { ...answer.headers, [REPLAYED]: 'true' }",
      replace: 'headers: { ...answer.headers }',
    },
  ],
  'middleware/http/options.ts': [
    {
      name: 'Set-Cookie is replayed',
      find: "['set-cookie', 'transfer-encoding'",
      replace: "['transfer-encoding'",
    },
    {
      name: 'a response of 5xx is stored',
      find: 'statusCode < 500 && !PASSING.has(Number(statusCode))',
      replace: '!PASSING.has(Number(statusCode))',
    },
  ],
  'middleware/http/request.ts': [
    {
      name: 'a request’s fingerprint leaves out the body',
      find: 'sha256(body)',
      replace: 'sha256(body.subarray(0, 0))',
    },
    {
      name: 'an idempotency key may have any length',
      find: 'return key.length > MAX_KEY_CHARS ?',
      replace: 'return key.length > MAX_RAW_CHARS ?',
    },
  ],
  'middleware/jmespath.ts': [
    {
      name: 'a key that JMESPath does not find is the text “none”',
      find: 'find(event) ?? undefined',
      replace: "find(event) ?? 'none'",
    },
  ],
  'middleware/middy/middlewares.ts': [
    {
      name: 'middy: a failure is stored as a result',
      find: 'return attempt.fail(ending.error)',
      replace: 'return attempt.complete(undefined)',
    },
    {
      name: 'middy: the early time-out releases the lock under a running handler',
      find: "if (ending.as === 'still-running') lock.stop()\n  else await",
      replace: 'await',
    },
  ],
  'integrations/otel.ts': [
    {
      name: 'keys become dimensions of metrics',
      find: "'alonce.store': store,",
      replace: "'alonce.store': `${store} once/`,",
    },
  ],
  'integrations/powertools-reader.ts': [
    {
      name: 'Powertools: payload members are sorted case-sensitively',
      find: 'a.toLowerCase() < b.toLowerCase()',
      replace: 'a < b',
    },
    {
      name: 'Powertools: the record of an empty payload is replayed to all',
      find: 'if (isMissing(payload)) return undefined',
      replace: 'if (payload === undefined) return undefined',
    },
    {
      name: 'Powertools: a running attempt runs again',
      find: "if (status === 'INPROGRESS') return inProgress(",
      replace: "if (status === 'INPROGRESS') return undefined && inProgress(",
    },
    {
      name: 'Powertools: an attempt counts as over before Lambda kills it',
      find: 'deadlineMs + KILL_GRACE_MS) - nowMs',
      replace: 'deadlineMs) - nowMs',
    },
    {
      name: 'Powertools: records never expire',
      find: 'if (nowMs > expiresAtMs) return undefined',
      replace: 'if (nowMs < 0) return undefined',
    },
    {
      name: 'Powertools: payload validation is skipped',
      find: "!expected.has(item[names.validation]?.S ?? '')",
      replace: 'item[names.validation] === undefined',
    },
  ],
  'integrations/powertools.ts': [
    {
      name: 'a lost lock is logged at debug level',
      find: "  lost: 'warn',",
      replace: "  lost: 'debug',",
    },
  ],
}

export const mutants: readonly Mutant[] = Object.entries(bugs).flatMap(([file, planted]) =>
  planted.map((bug) => ({ file, ...bug })),
)
