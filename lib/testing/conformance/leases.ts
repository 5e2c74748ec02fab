import assert from 'node:assert/strict'
import type { LockAcquire, ReplyTo } from '../../records/command.ts'
import type { Fence, LockRecord } from '../../records/record.ts'
import { ownersOnly } from './operations.ts'
import { AGAIN, bytesOf, type Case, LONG_MS, RETAIN_MS, resultOf, type Trial } from './trial.ts'

/** What happens when leases and retentions end: the store's time is moved. */
export const leaseCases: readonly Case[] = [
  {
    title: 'V5 nobody takes over while the holder may still trust its lease, and somebody does soon after',
    needs: ['time'],
    run: async (t) => {
      const { fence, expiresAtMs } = await t.held('A')
      const takenAt = await tryUntilTaken(t)
      assert(takenAt.holderLatest >= expiresAtMs, 'taken while the holder’s own clock still trusted the lease')
      assert(takenAt.waitedMs <= t.leaseMs + LONG_MS, `taken only ${takenAt.waitedMs} ms after the grant`)
      assert(takenAt.fence > fence)
    },
  },
  {
    title: 'V7 a holder whose lease has ended renews and releases while nobody has taken over',
    needs: ['time'],
    run: async (t) => {
      const { fence } = await t.held('A')
      await t.advance(t.leaseMs + LONG_MS)
      const renewed = await t.send({ type: 'lock.renew', key: t.lock, owner: 'A', fence, leaseMs: t.leaseMs })
      assert.equal(renewed.outcome, 'renewed')
      assert.equal((await t.send(t.acquire('B'), {}, t.b)).outcome, 'held')
      await t.advance(t.leaseMs + LONG_MS)
      assert.equal((await t.send({ type: 'lock.release', key: t.lock, owner: 'A' })).outcome, 'released')
    },
  },
  {
    title: 'V4 a holder who was replaced changes nothing, and its acquire is no ghost of a grant',
    needs: ['time'],
    run: async (t) => {
      const { fence } = await t.held('A')
      await t.advance(t.leaseMs + LONG_MS)
      const taken = await takeOver(t, 'B')
      assert(taken.tookOver && taken.fence > fence)
      const renew = { type: 'lock.renew', key: t.lock, owner: 'A', fence, leaseMs: t.leaseMs * 3 } as const
      await t.refused(t.lock, [
        [renew, 'lost'],
        [renew, 'uncertain', AGAIN],
        [{ type: 'lock.release', key: t.lock, owner: 'A' }, 'lost'],
        [{ type: 'lock.release', key: t.lock, owner: 'A' }, 'gone', AGAIN],
        [{ type: 'lock.break', key: t.lock, owner: 'operator', fence }, 'unchanged'],
        [t.acquire('A'), 'held', AGAIN],
      ])
    },
  },
  {
    title: 'V3 an acquire that was first sent before somebody else’s release is a ghost',
    needs: ['time'],
    run: async (t) => {
      await t.read(t.lock)
      await t.wait(t.a.store.read(t.lock))
      const firstSentAtMs = t.a.store.now().latest
      await t.advance(LONG_MS)
      await t.held('B', t.b)
      await t.send({ type: 'lock.release', key: t.lock, owner: 'B' }, {}, t.b)
      await t.refused(t.lock, [[t.acquire('A'), 'stale', { resent: true, firstSentAtMs }]])
      await t.advance(LONG_MS)
      await t.held('C')
    },
  },
  {
    title: 'V2 fences rise over the deletion of a lock’s record',
    needs: ['time', 'removal'],
    run: async (t) => {
      const { fence } = await t.held('A')
      await t.advance(LONG_MS)
      await t.remove(t.lock)
      assert.equal(await t.read(t.lock), undefined)
      assert((await t.held('B')).fence > fence)
    },
  },
  {
    title: 'V2 V4 fences rise over the deletion of an operation’s record, and its owner completes nothing',
    needs: ['time', 'removal'],
    run: async (t) => {
      const { fence } = await t.started('A')
      await t.advance(LONG_MS)
      await t.remove(t.once)
      const complete = { type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: RETAIN_MS } as const
      await t.refused(t.once, [
        [complete, 'lost'],
        [complete, 'uncertain', AGAIN],
      ])
      assert((await t.started('B')).fence > fence)
    },
  },
  {
    title: 'V4 a zombie attempt changes nothing of its successor’s, whose result counts',
    needs: ['time'],
    run: async (t) => {
      await t.started('A')
      await t.send({ type: 'once.checkpoint', key: t.once, owner: 'A', name: 'paid', value: 'ch_1' })
      await t.advance(t.leaseMs + LONG_MS)
      const next = await beginAnew(t, 'B')
      assert.deepEqual([next.attempt, next.tookOver, { ...next.checkpoints }], [2, true, { paid: 'ch_1' }])
      for (const command of ownersOnly(t.once, 'A', t.leaseMs)) await t.refused(t.once, [[command, 'lost']])
      await t.refused(t.once, [
        [{ type: 'once.abandon', key: t.once, owner: 'A' }, 'lost'],
        [t.begin('A'), 'in-progress', AGAIN],
      ])
      await t.send({ type: 'once.complete', key: t.once, owner: 'B', result: resultOf('B'), retainMs: RETAIN_MS })
      for (const command of ownersOnly(t.once, 'A', t.leaseMs)) await t.refused(t.once, [[command, 'uncertain', AGAIN]])
      const replay = await t.send(t.begin('C'))
      assert(replay.outcome === 'completed')
      assert.deepEqual(bytesOf(replay.result), bytesOf(resultOf('B')))
    },
  },
  {
    title: 'V7 an owner whose lease has ended completes while nobody has taken over',
    needs: ['time'],
    run: async (t) => {
      await t.started('A')
      await t.advance(t.leaseMs + LONG_MS)
      const complete = { type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: RETAIN_MS } as const
      assert.equal((await t.send(complete)).outcome, 'completed')
      assert.equal((await t.send(t.begin('B'))).outcome, 'completed')
    },
  },
  {
    title: 'V7 an attempt begun with hold is never absent to others, is never purged, and its owner completes late',
    needs: ['time'],
    run: async (t) => {
      await t.started('A', { hold: true })
      await t.advance(RETAIN_MS * 100)
      await t.refused(t.once, [[t.begin('B'), 'in-progress']])
      const told = await t.send(t.begin('C'))
      assert(told.outcome === 'in-progress' && told.hold)
      assert.equal((await t.readOnce()).purgeAtMs, undefined)
      const complete = { type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: RETAIN_MS } as const
      assert.equal((await t.send(complete)).outcome, 'completed')
      assert((await t.readOnce()).purgeAtMs !== undefined, 'a result is purged in the end')
    },
  },
  {
    title: 'O14 an operator lifts the hold of a dead attempt, and of no live one: the next finds its checkpoints and its epoch',
    needs: ['time'],
    run: async (t) => {
      const { fence, epoch } = await t.started('A', { hold: true })
      await t.send({ type: 'once.checkpoint', key: t.once, owner: 'A', name: 'paid', value: 'x'.repeat(500) })
      const unhold = { type: 'once.unhold', key: t.once, owner: 'operator', fence, reason: 'not charged' } as const
      await t.refused(t.once, [[unhold, 'unchanged']])
      await t.advance(t.leaseMs + LONG_MS)
      assert.equal((await t.send(unhold)).outcome, 'unheld')
      await t.refused(t.once, [
        [unhold, 'unheld', AGAIN],
        [{ type: 'once.extend', key: t.once, owner: 'A', leaseMs: t.leaseMs }, 'lost'],
      ])
      const next = await t.started('B', { hold: true })
      assert.deepEqual([next.attempt, next.epoch, next.checkpoints['paid']], [2, epoch, 'x'.repeat(500)])
    },
  },
  {
    title: 'O14 a command that is sent again does not take another one with the same words for its own',
    needs: ['time'],
    run: async (t) => {
      const result = resultOf('operator')
      for (const kind of ['once.unhold', 'once.forget', 'once.settle']) {
        const { fence } = await t.started(kind, { hold: true })
        await t.advance(t.leaseMs + LONG_MS)
        const words = { key: t.once, owner: 'operator', fence, reason: 'ticket 1', by: 'root' }
        const commands = [
          { ...words, type: 'once.unhold' },
          { ...words, type: 'once.forget', unlessCompleted: true },
          { ...words, type: 'once.settle', result, retainMs: RETAIN_MS, unlessCompleted: true },
        ] as const
        for (const command of commands) if (command.type === kind) await t.send(command)
        await t.refused(
          t.once,
          commands.filter(({ type }) => type !== kind).map((other) => [other, 'unchanged', AGAIN]),
        )
      }
    },
  },
  {
    title:
      'O14 an operator settles a dead attempt with its result, however large, and can correct it; the attempt completes nothing any more',
    needs: ['time'],
    run: async (t) => {
      const { fence } = await t.started('A', { hold: true })
      const result = resultOf('charged'.repeat(500))
      const settle = { type: 'once.settle', key: t.once, owner: 'operator', fence, result, retainMs: RETAIN_MS } as const
      await t.refused(t.once, [[settle, 'unchanged']])
      await t.advance(t.leaseMs + LONG_MS)
      assert.equal((await t.send(settle)).outcome, 'settled')
      await t.refused(t.once, [
        [settle, 'settled', AGAIN],
        [{ type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: RETAIN_MS }, 'lost'],
      ])
      const replay = await t.send(t.begin('B'), {}, t.b)
      assert(replay.outcome === 'completed')
      assert.deepEqual(bytesOf(replay.result), bytesOf(result))
      const corrected = { ...settle, owner: 'second operator', result: resultOf('refunded'.repeat(500)) }
      await t.refused(t.once, [[{ ...corrected, unlessCompleted: true }, 'unchanged']])
      assert.equal((await t.send(corrected)).outcome, 'settled')
      await t.refused(t.once, [[settle, 'unchanged', AGAIN]])
      const anew = await t.send(t.begin('C'))
      assert(anew.outcome === 'completed')
      assert.deepEqual(bytesOf(anew.result), bytesOf(corrected.result))
    },
  },
  {
    title: 'O14 an operator can replace an attempt’s stored error, but not its value',
    run: async (t) => {
      for (const form of ['error', 'unstorable', 'value'] as const) {
        const { fence } = await t.started(form)
        const stored = { key: t.once, owner: form, result: { ...resultOf('own'), form }, retainMs: RETAIN_MS }
        await t.send({ type: 'once.complete', ...stored })
        const settle = { type: 'once.settle', ...stored, owner: `settles ${form}`, fence, result: resultOf('by hand') } as const
        await t.refused(t.once, [[{ ...settle, unlessCompleted: true }, 'unchanged']])
        await t.send(settle)
        await t.send({ type: 'once.complete', ...stored }, AGAIN)
        const replay = await t.send(t.begin(`after ${form}`), {}, t.b)
        assert(replay.outcome === 'completed')
        assert.deepEqual(bytesOf(replay.result), bytesOf(resultOf(form === 'value' ? 'own' : 'by hand')))
        await t.send({ type: 'once.forget', key: t.once, owner: `forgets ${form}`, fence })
      }
    },
  },
  {
    title: 'V3 after its retention a result is absent: another begins anew with nothing of it, its own begin is a ghost',
    needs: ['time'],
    run: async (t) => {
      const { fence } = await t.started('A', { fingerprint: 'p' })
      await t.send({ type: 'once.complete', key: t.once, owner: 'A', result: resultOf('A'), retainMs: RETAIN_MS })
      await t.advance(RETAIN_MS - LONG_MS)
      await t.refused(t.once, [[t.begin('B', { fingerprint: 'p' }), 'completed']])
      await t.advance(LONG_MS * 2)
      await t.refused(t.once, [[t.begin('A', { fingerprint: 'p' }), 'stale', AGAIN]])
      const next = await beginAnew(t, 'B', 'q')
      assert.deepEqual([next.attempt, { ...next.checkpoints }], [1, {}])
      assert(next.fence > fence)
      const { result, retainUntilMs, fingerprint } = await t.readOnce()
      assert.deepEqual([result, retainUntilMs, fingerprint], [undefined, undefined, 'q'])
    },
  },
  {
    title: 'O15 holder, waiter and member have their beginning, which a renewal keeps; a tombstone says who it was',
    needs: ['time'],
    run: async (t) => {
      const { fence } = await t.send(t.acquire('A', { label: 'a', queueMs: LONG_MS })).then(granted)
      const heldSinceMs = (await readLock(t)).holder?.sinceMs
      assertNow(t, heldSinceMs)
      await t.advance(LONG_MS)
      await t.send({ type: 'lock.renew', key: t.lock, owner: 'A', fence, leaseMs: t.leaseMs * 2 })
      await t.send(t.acquire('B', { label: 'b', queueMs: LONG_MS }), {}, t.b)
      const waitsSinceMs = (await readLock(t)).queue?.[0]?.sinceMs
      assertNow(t, waitsSinceMs)
      await t.advance(LONG_MS / 2)
      await t.send(t.acquire('B', { label: 'b', queueMs: LONG_MS }), {}, t.b)
      const { holder, queue } = await readLock(t)
      assert.deepEqual([holder?.sinceMs, queue?.[0]?.sinceMs], [heldSinceMs, waitsSinceMs])
      await t.send({ type: 'lock.release', key: t.lock, owner: 'A', label: 'a' })
      const handedOver = await readLock(t)
      assertNow(t, handedOver.holder?.sinceMs)
      assert.deepEqual([handedOver.tombstone?.label, handedOver.tombstone?.reason], ['a', undefined])
      await t.advance(t.leaseMs + LONG_MS)
      await t.send(t.acquire('C', { share: { weight: 1 } }))
      const shared = await readLock(t)
      assertNow(t, shared.pool?.members['C']?.sinceMs)
      assert.deepEqual([shared.tombstone?.label, shared.tombstone?.reason], ['b', 'taken over'])
    },
  },
  {
    title: 'O15 an attempt has its beginning, a completed operation its time, and a tombstone the error or the takeover',
    needs: ['time'],
    run: async (t) => {
      await t.started('A', { label: 'pay-1' })
      const sinceMs = (await t.readOnce()).sinceMs
      assertNow(t, sinceMs)
      await t.advance(LONG_MS)
      await t.send({ type: 'once.extend', key: t.once, owner: 'A', leaseMs: t.leaseMs })
      assert.equal((await t.readOnce()).sinceMs, sinceMs)
      await t.send({ type: 'once.abandon', key: t.once, owner: 'A', error: 'CardDeclined' })
      const failed = await t.readOnce()
      assert.deepEqual([failed.label, failed.sinceMs, failed.tombstone?.error], ['pay-1', undefined, 'CardDeclined'])
      await t.started('B')
      await t.advance(t.leaseMs + LONG_MS)
      await t.started('C')
      const { tombstone } = await t.readOnce()
      assert.deepEqual([tombstone?.owner, tombstone?.reason, tombstone?.error], ['B', 'taken over', undefined])
      await t.advance(LONG_MS)
      await t.send({ type: 'once.complete', key: t.once, owner: 'C', result: resultOf('C'), retainMs: RETAIN_MS })
      assertNow(t, (await t.readOnce()).sinceMs)
    },
  },
]

async function readLock(t: Trial): Promise<LockRecord> {
  const record = await t.read(t.lock)
  assert(record?.kind === 'lock', `expected a lock's record, found ${record?.kind ?? 'nothing'}`)
  return record
}

function granted(reply: ReplyTo<LockAcquire>): { fence: Fence } {
  assert(reply.outcome === 'acquired', `expected to acquire, and was told ${reply.outcome}`)
  return reply
}

/** By the store's clock, as far as a client knows it. */
function assertNow(t: Trial, ms: number | undefined): void {
  const { earliest, latest } = t.a.store.now()
  assert(ms !== undefined && ms > earliest - LONG_MS / 2 && ms < latest + LONG_MS / 2, `${ms} is not about ${latest}`)
}

/** B tries every half second until it is granted A's lock; A's clock is read just before each try. */
async function tryUntilTaken(t: Trial): Promise<{ holderLatest: number; waitedMs: number; fence: number }> {
  for (let waitedMs = 0; waitedMs <= t.leaseMs + 2 * LONG_MS; waitedMs += 500) {
    const holderLatest = t.a.store.now().latest
    const reply = await t.send(t.acquire(`B-${waitedMs}`), {}, t.b)
    if (reply.outcome === 'acquired') return { holderLatest, waitedMs, fence: reply.fence }
    await t.advance(500)
  }
  throw new Error('nobody could take over from a holder that is gone')
}

async function takeOver(t: Trial, owner: string): Promise<{ fence: number; tookOver: boolean }> {
  const reply = await t.send(t.acquire(owner), {}, t.b)
  assert(reply.outcome === 'acquired', `${owner} expected to take over, and was told ${reply.outcome}`)
  return reply
}

async function beginAnew(t: Trial, owner: string, fingerprint?: string) {
  const reply = await t.send(t.begin(owner, { fingerprint }), {}, t.b)
  assert(reply.outcome === 'started', `${owner} expected to start anew, and was told ${reply.outcome}`)
  return reply
}
