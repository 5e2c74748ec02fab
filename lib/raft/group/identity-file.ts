import { crc32 } from 'node:zlib'
import { asBuffer, decodeObject } from '../core/encoding.ts'
import type { MemberId } from '../core/entry.ts'
import type { Disk } from '../log/disk.ts'
import { damaged, foreign, refused } from '../log/failure.ts'
import { temporary } from '../log/files.ts'
import type { GroupRecord } from './record.ts'

export const IDENTITY_FILE = 'identity'
const FORMAT = 1
const CHECKSUM_DIGITS = 8

/** A member's place in its group, with the record as it was when the member took it. */
export interface Seat {
  readonly id: MemberId
  readonly group: GroupRecord
}

/** Whose folder this is. The file is one line: a checksum, and JSON that people can read. */
export interface FolderIdentity {
  readonly name: string
  readonly diskId: string
  /** The folder was begun from a backup. */
  readonly isRestored: boolean
  /** Written when the log is complete, and before the member says a word. A folder without it has promised nothing. */
  readonly seat?: Seat
}

export async function readIdentity(disk: Disk): Promise<FolderIdentity> {
  const file = await disk.open(IDENTITY_FILE)
  try {
    return decode(asBuffer(await file.read(0, await file.size())))
  } finally {
    await file.close()
  }
}

function decode(bytes: Buffer): FolderIdentity {
  const body = bytes.subarray(CHECKSUM_DIGITS)
  if (body.length === 0 || bytes.toString('latin1', 0, CHECKSUM_DIGITS) !== checksumOf(body))
    throw refused(damaged(IDENTITY_FILE, 0, 'The file is not what was written'))
  const { format, identity } = decodeObject(body) ?? {}
  if (format === FORMAT) return identity as FolderIdentity
  const finding = { file: IDENTITY_FILE, offset: 0, what: 'Written by a newer release of Alonce' }
  throw refused(
    foreign(
      finding,
      `This one reads format ${FORMAT} and has changed nothing. Install the release that wrote the file, or a later one.`,
    ),
  )
}

/** Replaces the file atomically and durably. */
export async function writeIdentity(disk: Disk, identity: FolderIdentity): Promise<void> {
  const body = ` ${JSON.stringify({ format: FORMAT, identity })}\n`
  const file = await disk.create(temporary(IDENTITY_FILE))
  try {
    await file.writeDurably(0, Buffer.from(checksumOf(body) + body))
    await file.sync()
  } finally {
    await file.close()
  }
  await disk.rename(temporary(IDENTITY_FILE), IDENTITY_FILE)
  await disk.syncDirectory()
}

const checksumOf = (body: string | Buffer): string => crc32(body).toString(16).padStart(CHECKSUM_DIGITS, '0')
