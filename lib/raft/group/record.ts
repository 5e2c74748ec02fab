import { decodeObject } from '../core/encoding.ts'
import type { MemberId } from '../core/entry.ts'
import { invariant } from '../core/invariant.ts'

/** A process with its folder. Name and disk say who it is; the address may change. */
export interface Newcomer {
  readonly name: string
  readonly address: string
  /** Random, written into the folder before anything else. An emptied folder gets another. */
  readonly diskId: string
}

export interface Member extends Newcomer {
  readonly id: MemberId
}

/** What the group knows of itself. It is replicated: part of every snapshot, and changed only by committed entries. */
export interface GroupRecord {
  /** Random, so that two foundings never make one cluster. */
  readonly clusterId: string
  /** Where cluster time began. */
  readonly foundedAtMs: number
  readonly members: readonly Member[]
}

/** The founders get their ids in the given order. */
export function foundingRecord(clusterId: string, founders: readonly Newcomer[], timeMs: number): GroupRecord {
  const members = founders.map(({ name, address, diskId }, i) => ({ id: (i + 1) as MemberId, name, address, diskId }))
  return { clusterId, foundedAtMs: Math.floor(timeMs), members }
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
