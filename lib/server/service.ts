import type { MemberNode } from '../raft/node/member.ts'
import { isOutOfMemory } from '../raft/node/memory.ts'
import type { CommandOutcome } from '../raft/node/outcomes.ts'
import type { Command } from '../records/command.ts'
import type { RecordKey } from '../records/record.ts'
import { exactly } from '../records/time.ts'
import type { Timer } from '../runtime.ts'
import { decodeRecord, decodeRequest } from '../stores/raft/codec.ts'
import {
  type Answer,
  jsonBody,
  type ListRequest,
  NO_BODY,
  type Outcome,
  type RequestKind,
  textOf,
  type Wait,
} from '../stores/raft/protocol.ts'
import { Copies, commitTimeoutMs } from './copies.ts'
import { RecordMachine } from './state/machine.ts'
import { Waiters } from './waiters.ts'

export interface Member {
  readonly node: MemberNode
  readonly machine: RecordMachine
  readonly waiters: Waiters
  readonly copies: Copies
}

/** The records, and those who wait for them. */
export function newState(timer: Timer): Omit<Member, 'node'> {
  const machine: RecordMachine = new RecordMachine({ changed: (key) => waiters.changed(key) })
  const waiters = new Waiters(timer, (key) => {
    const bytes = machine.get(key)
    return bytes && decodeRecord(bytes)
  })
  return { machine, waiters, copies: new Copies() }
}

type Done = (answer: Answer) => void

/** Only a command carries values. */
const MAX_QUERY_BYTES = 8192

/** Answers one request of the protocol, however it has arrived. Its body may be anything. */
export function serve(
  member: Member,
  { kind, body }: { readonly kind: RequestKind; readonly body: Uint8Array },
  done: Done,
): void {
  const { lead, id } = member.node
  if (lead !== 0 && lead !== id) done(bare('not-leader'))
  else if (kind === 'execute') execute(member, body, done)
  else if (body.length > MAX_QUERY_BYTES) done(bare('too-large'))
  else if (kind === 'read') read(member, () => member.machine.get(textOf(body) as RecordKey) ?? NO_BODY, done)
  else if (kind === 'list') list(member, parsed(body), done)
  else wait(member, parsed(body), done)
}

export const bare = (outcome: Outcome): Answer => ({ outcome, body: NO_BODY })

/** What can't be read stays out of the log: there it would stop every member. */
function execute({ node, copies }: Member, body: Uint8Array, done: Done): void {
  const command = commandIn(body)
  if (typeof command === 'string') return void done(bare(command))
  const answer = copies.admit(command, node.term, done)
  if (answer) node.submit(body, (submitted) => answer(answerTo(submitted)), commitTimeoutMs(body.length))
}

/** Or why it is refused. */
function commandIn(request: Uint8Array): Command | Outcome {
  try {
    return decodeRequest(request).command
  } catch (error) {
    return isOutOfMemory(error) ? 'overloaded' : 'unreadable'
  }
}

function answerTo(submitted: CommandOutcome): Answer {
  switch (submitted.outcome) {
    case 'executed':
      return { outcome: 'done', time: exactly(submitted.timeMs), body: submitted.reply }
    case 'failed':
      return bare('unreadable')
    case 'unknown':
      return bare('unknown')
    case 'not-executed':
      if (submitted.reason === 'superseded') return bare('not-leader')
      return bare(submitted.reason === 'timed-out' ? 'overloaded' : submitted.reason)
  }
}

function read({ node }: Member, look: () => Uint8Array, done: Done): void {
  node.read((read) => {
    if (read.outcome !== 'ready') done(answerTo(read))
    else done(read.time ? { outcome: 'done', time: read.time, body: look() } : bare('not-leader'))
  })
}

function list(member: Member, { prefix, cursor = -1 }: Partial<ListRequest>, done: Done): void {
  const page = (from: string): Uint8Array => {
    const { records, next } = member.machine.list(from, cursor)
    return jsonBody({ records: records.map(([key, bytes]) => [key, Buffer.from(bytes).toString('base64')]), next })
  }
  if (typeof prefix === 'string' && isCount(cursor)) read(member, () => page(prefix), done)
  else done(bare('unreadable'))
}

function wait({ waiters }: Member, { key, ms, owner = '', share }: Partial<Wait>, done: Done): void {
  const { weight = 1, limit = weight } = share ?? {}
  const fits = !share || (isCount(share.weight) && isCount(limit) && weight <= limit)
  if (typeof key === 'string' && typeof ms === 'number' && typeof owner === 'string' && fits)
    waiters.add({ key, ms, owner, share }, (isFree) => done(bare(isFree ? 'done' : 'unknown')))
  else done(bare('unreadable'))
}

const isCount = (value: number): boolean => Number.isSafeInteger(value) && value >= 0

function parsed(body: Uint8Array): object {
  try {
    return JSON.parse(textOf(body)) ?? {}
  } catch {
    return {}
  }
}
