import { decodeObject } from '../core/encoding.ts'
import { type MemberId, NONE } from '../core/entry.ts'
import { invariant } from '../core/invariant.ts'
import type { ConfChange, MemberChange } from '../core/membership-change.ts'
import { FIRST_VERSION } from '../node/versions.ts'

/** A process with its folder. Name and disk say who it is; the address may change. */
export interface Newcomer {
  readonly name: string
  readonly address: string
  /** Random, written into the folder before anything else. An emptied folder gets another. */
  readonly diskId: string
}

export interface Member extends Newcomer {
  readonly id: MemberId
  /** The member whose place it takes, or took. */
  readonly replaces?: MemberId
}

/** What the group knows of itself. It is replicated: part of every snapshot, and changed only by committed entries. */
export interface GroupRecord {
  /** Random, so that two foundings never make one cluster. */
  readonly clusterId: string
  /** The cluster whose backup it began with. */
  readonly restoredFrom?: string
  /** Where cluster time began. */
  readonly foundedAtMs: number
  /** The version of the transitions that is in force. It never decreases. */
  readonly version: number
  /** Fixed at the founding, so that the answer to a command does not depend on the release or the options of who leads. */
  readonly limits: { readonly maxCommandBytes: number }
  /** Counts the changes of members; 0 at the founding. */
  readonly revision: number
  /** Ascending by id. The configuration says which of them vote. */
  readonly members: readonly Member[]
  /** No id is given twice. */
  readonly nextId: MemberId
}

/** A command stays far below the largest write that the log accepts. */
const LIMITS: GroupRecord['limits'] = { maxCommandBytes: 8 * 1024 * 1024 }

/** The founders get their ids in the given order. */
export function foundingRecord(clusterId: string, founders: readonly Newcomer[], timeMs: number): GroupRecord {
  const members = founders.map(({ name, address, diskId }, i) => ({ id: (i + 1) as MemberId, name, address, diskId }))
  const nextId = (members.length + 1) as MemberId
  return { clusterId, foundedAtMs: Math.floor(timeMs), version: FIRST_VERSION, limits: LIMITS, revision: 0, members, nextId }
}

export const memberOf = (group: GroupRecord, id: MemberId): Member | undefined => group.members.find((member) => member.id === id)

/** Of two records of one cluster. */
export const newer = (a: GroupRecord, b: GroupRecord): GroupRecord => (b.revision > a.revision ? b : a)

/** One entry changes both the record's members and the configuration. */
export function changeTo(members: readonly Member[], changes: readonly MemberChange[]): ConfChange {
  // Without any change, the protocol would take it for the end of a joint configuration.
  const some = changes.length > 0 ? changes : [{ type: 'update', id: NONE } as const]
  return { transition: 'auto', changes: some, context: JSON.stringify(members) }
}

/** The record after a committed change. The end of a joint configuration has no context. */
export function afterChange(group: GroupRecord, { context }: ConfChange): GroupRecord {
  if (context === '') return group
  const members = JSON.parse(context) as readonly Member[]
  const nextId = Math.max(group.nextId, ...members.map(({ id }) => id + 1)) as MemberId
  return { ...group, revision: group.revision + 1, members, nextId }
}

export function decodeGroup(data: Uint8Array): GroupRecord {
  const group = decodeObject(data) as Partial<GroupRecord> | undefined
  invariant(typeof group?.clusterId === 'string' && Array.isArray(group.members), () => "the group's record cannot be read")
  return group as GroupRecord
}

/** 128 bits as hexadecimal digits. */
export function randomId(random: { fraction(): number }): string {
  const bytes = Buffer.alloc(16)
  for (let at = 0; at < bytes.length; at += 4) bytes.writeUInt32BE(Math.floor(random.fraction() * 2 ** 32), at)
  return bytes.toString('hex')
}
