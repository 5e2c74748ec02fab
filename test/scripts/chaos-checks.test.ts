import { appendFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Command, RecordKey, Reply } from '../../lib/index.ts'
import type { LogIndex } from '../../lib/raft/core/entry.ts'
import { RecordMachine } from '../../lib/server/state/machine.ts'
import { decodeReply, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { Beliefs } from '../../scripts/chaos/beliefs.ts'
import { History } from '../../scripts/chaos/history.ts'
import { Witness } from '../../scripts/chaos/inside/witness.ts'
import { Journal } from '../../scripts/chaos/journal.ts'

const key = 'lock/plain-a' as RecordKey
const acquire: Command = { type: 'lock.acquire', key, owner: 'ann', leaseMs: 1000 }

/** A member that has granted one lock, as entry 1. */
function granted() {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-journal-'))
  const path = join(folder, 'journal.txt')
  onTestFinished(() => rmSync(folder, { recursive: true }))
  vi.stubEnv('CHAOS_JOURNAL', path)
  const [history, witness, own] = [new History(new Journal(path)), new Witness(), new RecordMachine()]
  const apply = (index: number, command: Command, machine = own): Reply => {
    const moment = { index: index as LogIndex, timeMs: 100, version: 1 }
    const request = encodeRequest({ command, resent: false, firstSentAtMs: undefined, deadlineMs: undefined })
    const reply = witness.apply(machine, request, moment)
    witness.applied(machine, 'cluster', moment)
    return decodeReply(reply) as Reply
  }
  return { path, history, apply, reply: apply(1, acquire) }
}

test('a reply must be in the log after its request', async () => {
  const { history, apply, reply } = granted()
  await expect(history.execute(acquire, async () => reply)).rejects.toThrow('Not in the log')
  await expect(history.execute(acquire, async () => apply(2, acquire))).resolves.toEqual(reply)
  await expect(history.execute(acquire, async () => ({ ...apply(3, acquire), expiresAtMs: 1 }))).rejects.toThrow('Not in the log')
})

test('a read must show what was written before it', async () => {
  await expect(granted().history.read(key, async () => undefined)).rejects.toThrow('Stale read')
})

test.each([
  ['applied otherwise', 1, { ...acquire, owner: 'bob' }],
  ['as its last command left it', 2, acquire],
  ['1 records at entry 2, not 2', 2, { ...acquire, key: 'lock/other' as RecordKey }],
])('a member that has lost a write is found: %s', (sentence, index, command) => {
  const { history, apply } = granted()
  apply(index, command, new RecordMachine())
  expect(() => history.catchUp()).toThrow(sentence)
})

test('a replay, and a line that a kill has cut short, are no anomaly', () => {
  const { path, history, apply } = granted()
  apply(1, acquire, new RecordMachine())
  appendFileSync(path, '\n{"clusterId":"clu')
  apply(2, acquire)
  expect([history.catchUp(), history.commands]).toEqual([2, 2])
})

test('a backup must have what was written before it, and its restore must raise the fences', () => {
  const { history, apply } = granted()
  const goBackTo = history.beforeBackup()
  expect(() => goBackTo(0)).toThrow('Stale backup')
  goBackTo(1)
  apply(2, { ...acquire, key: 'lock/other' as RecordKey }, new RecordMachine())
  expect(() => history.catchUp()).toThrow('not raised by the restore')
})

test('two holders at once, and two receipts, are found without the journal', () => {
  const beliefs = new Beliefs()
  beliefs.held({ key, owner: 'ann', fence: 1, askedAt: 0, grantedAt: 1, believedUntil: 10 })
  expect(() => beliefs.held({ key, owner: 'bob', fence: 2, askedAt: 8, grantedAt: 9, believedUntil: 20 })).toThrow('V1')
  beliefs.paid('order', 'ann')
  expect(() => beliefs.paid('order', 'bob')).toThrow('V4')
})
