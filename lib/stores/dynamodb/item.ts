import type { Command, Reply, Transitioned } from '../../records/command.ts'
import {
  type AlonceRecord,
  type Fence,
  type Intervention,
  type RecordKey,
  SCHEMA,
  type Tombstone,
  type Withdrawal,
} from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import type { ConditionalWrite } from './expression.ts'
import { Fields, type Item, number, type Optional, text, ttlSeconds, withoutUndefined } from './fields.ts'

/** What the store needs to know of one kind of record. A bundle carries the rules of the kinds that it uses. */
export interface Rules<R extends AlonceRecord = AlonceRecord, C extends Command = Command> {
  transition(record: R | undefined, command: C, moment: Moment): Transitioned<R>
  /** The command as one write, to be tried without reading the record; `undefined`: read first. */
  firstWrite(command: C, moment: Moment): ConditionalWrite | undefined
  /**
   * After a read that the transition answers with `outcome`: a write that succeeds though others change the record, if there is
   * one.
   */
  writeAfterRead?(
    record: R,
    command: C,
    after: { readonly outcome: Reply['outcome']; readonly moment: Moment },
  ): ConditionalWrite | undefined
  /** The attributes that only this kind has: all of them, since a replacement removes those that are `undefined`. */
  encode(record: R): Optional
  decode(fields: Fields, common: CommonFields): R
}

/** What the heads of both kinds have. */
export type CommonFields = Pick<AlonceRecord, 'fence' | 'version' | 'tombstone' | 'withdrawn' | 'intervention' | 'purgeAtMs'>

/** What `once.complete` may carry: Lambda's own limit for a response. */
export const MAX_RESULT_BYTES: number = 6 * 1024 * 1024

export const address = (namespace: string, key: RecordKey, sk = 'head'): Item => ({
  pk: { S: `${namespace}/${key}` },
  sk: { S: sk },
})

/**
 * The attributes of a record's head item, but for its address. Names are short because a refused write costs by the item's
 * size.
 *
 * | name | of | what |
 * |---|---|---|
 * | `sv` | both | schema version |
 * | `f` `v` | both | fence, version |
 * | `o` `x` `lb` | both | owner, end of the lease (epoch ms), label (of an operation: its last attempt's) |
 * | `b` | both | since when it is held, running or completed (epoch ms) |
 * | `uc` | lock | 1: the lock was handed over to the owner, which has not renewed it yet |
 * | `lo` `g` `lr` | both | tombstone: owner, time, reason |
 * | `ll` | lock | its label |
 * | `le` | once | the name of the error that the attempt failed with |
 * | `wd` | both | owners that have gone while a request of theirs may still arrive (`o` owner, `t` when) |
 * | `iv` | both | an operator's last intervention (`f` of which grant, `r` reason, `b` by whom, `t` when) |
 * | `ttl` | both | DynamoDB may delete the item (epoch s) |
 * | `s` `n` `fp` `hd` | once | `P` in progress, `C` completed; attempt; fingerprint; 1: hold |
 * | `cp` `e` | once | checkpoints, epoch |
 * | `cr` `tk` | once | the attempt that the owner has taken over to find out about (`f` `n`); token of the transaction that completed it |
 * | `r` `rf` `rc` `rb` `rp` `rw` | once | retained until (epoch ms); the result's form, codec, body or pointer, trace |
 * | `h` `hf` `w` `pl` | lock | the pool: members by owner (`x` `l` `w` `lb` `b`), their fences, the sum of the weights, the limit |
 * | `q` `qm` | lock | the queue: owners in order, and by owner their signs of life (`x` alive until, `l`, `lb`, `b`) |
 *
 * @returns every attribute that a head of this kind can have; `undefined` where this one has none
 */
export function headFields(record: AlonceRecord, rules: Rules): Optional {
  return {
    sv: number(SCHEMA),
    f: number(record.fence),
    v: number(record.version),
    lo: text(record.tombstone?.owner),
    g: number(record.tombstone?.atMs),
    lr: text(record.tombstone?.reason),
    wd: record.withdrawn && { L: record.withdrawn.map(withdrawalItem) },
    iv: record.intervention && interventionItem(record.intervention),
    ttl: number(record.purgeAtMs && ttlSeconds(record.purgeAtMs)),
    ...rules.encode(record),
  }
}

/** @throws AlonceError `RECORD_UNREADABLE`, `STORE_SCHEMA`: what lies in the table is never trusted. */
export function decodeHead(item: Item, key: RecordKey, rules: Rules): AlonceRecord {
  const fields = new Fields(item, key)
  fields.checkSchema()
  const ttl = fields.number('ttl')
  return rules.decode(fields, {
    fence: fields.needed(fields.number('f'), 'f') as Fence,
    version: fields.needed(fields.number('v'), 'v'),
    tombstone: tombstoneOf(fields),
    withdrawn: fields.list('wd')?.map(withdrawalOf),
    intervention: interventionOf(fields.nested('iv')),
    purgeAtMs: ttl === undefined ? undefined : ttl * 1000,
  })
}

function tombstoneOf(fields: Fields): Tombstone | undefined {
  const owner = fields.text('lo')
  if (owner === undefined) return undefined
  return { owner, atMs: fields.needed(fields.number('g'), 'g'), reason: fields.text('lr') }
}

const withdrawalItem = ({ owner, atMs }: Withdrawal): Item[string] => ({
  M: withoutUndefined({ o: text(owner), t: number(atMs) }),
})

const withdrawalOf = (fields: Fields): Withdrawal => ({
  owner: fields.needed(fields.text('o'), 'o'),
  atMs: fields.needed(fields.number('t'), 't'),
})

const interventionItem = ({ fence, reason, by, atMs }: Intervention): Item[string] => ({
  M: withoutUndefined({ f: number(fence), r: text(reason), b: text(by), t: number(atMs) }),
})

const interventionOf = (fields: Fields | undefined): Intervention | undefined =>
  fields && {
    fence: fields.needed(fields.number('f'), 'f') as Fence,
    reason: fields.needed(fields.text('r'), 'r'),
    by: fields.text('b'),
    atMs: fields.needed(fields.number('t'), 't'),
  }
