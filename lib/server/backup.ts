import { createHash } from 'node:crypto'
import { open } from 'node:fs/promises'
import { AlonceError } from '../errors.ts'
import type { GroupRecord } from '../raft/group/record.ts'
import { readFully } from '../raft/log/disk.ts'
import { systemClock } from '../runtime.ts'
import { failureError } from '../stores/raft/refusals.ts'
import type { Member } from './service.ts'

/** A backup is `MAGIC`, pieces that each begin with their length, and the SHA-256 of all that. The first piece is the head, as JSON. */
const MAGIC = 'alonce backup 1\n'
const HASH_BYTES = 32

export interface BackupHead {
  readonly clusterId: string
  readonly index: number
  readonly timeMs: number
  /** By how much the cluster's time was ahead of its machine's clock. `recover` can't know it. */
  readonly aheadMs?: number
  /** When it was asked for, by its machine's clock. `recover` can't know that either. */
  readonly wallMs?: number
  /** Of the rules that have written the records. */
  readonly version: number
  readonly records: number
  /** Only from `recover`, whose folder forgets the members. */
  readonly group?: GroupRecord
}

/** Everything that was acknowledged before the first bytes are asked for. Writes go on meanwhile. */
export async function* backupOf(member: Member): AsyncGenerator<Uint8Array, void, void> {
  const { head, pieces } = await pointInTime(member)
  yield* backupBytes(head, pieces)
}

export function* backupBytes(head: BackupHead, pieces: Iterable<Uint8Array>): Generator<Uint8Array, void, void> {
  const hash = createHash('sha256').update(MAGIC)
  const framed = (piece: Uint8Array): Uint8Array => {
    const bytes = Buffer.concat([Buffer.alloc(4), piece])
    bytes.writeUInt32LE(piece.length)
    hash.update(bytes)
    return bytes
  }
  yield Buffer.concat([Buffer.from(MAGIC), framed(Buffer.from(JSON.stringify(head)))])
  for (const piece of pieces) yield framed(piece)
  yield hash.digest()
}

function pointInTime({ node, machine }: Member): Promise<{ head: BackupHead; pieces: Iterable<Uint8Array> }> {
  // Before the read: a member that stands still before it serves one lacks what was acknowledged meanwhile.
  const wallMs = systemClock.wall()
  return new Promise((resolve, reject) =>
    node.read((read) => {
      if (read.outcome !== 'ready') return reject(failureError('The server', { outcome: 'not-leader' }, false))
      const aheadMs = Math.max(0, Math.ceil((read.time?.latest ?? node.timeMs) - systemClock.wall()))
      const head = { clusterId: node.group.clusterId, index: read.index, timeMs: machine.timeMs, aheadMs, wallMs }
      resolve({ head: { ...head, version: node.version, records: machine.size }, pieces: machine.snapshot() })
    }),
  )
}

/** Reads the whole file. @throws AlonceError `STORE_SCHEMA` unless it is a whole backup */
export async function checkBackup(path: string): Promise<BackupHead> {
  let head: Buffer | undefined
  for await (const piece of piecesOf(path)) head ??= piece
  return JSON.parse(String(head)) as BackupHead
}

/** What the state machine is restored from. */
export async function* stateIn(path: string): AsyncGenerator<Uint8Array, void, void> {
  const pieces = piecesOf(path)
  await pieces.next()
  yield* pieces
}

async function* piecesOf(path: string): AsyncGenerator<Buffer, void, void> {
  await using file = await open(path)
  const hash = createHash('sha256')
  const unfit = (why: string): AlonceError => new AlonceError('STORE_SCHEMA', `${path} ${why}`)
  const damaged = 'is damaged or incomplete. Take another backup.'
  const { size } = await file.stat()
  let left = size
  const take = async (bytes: number): Promise<Buffer> => {
    if (bytes > left) throw unfit(damaged)
    const buffer = await readFully(file, size - left, bytes)
    if (buffer.length < bytes) throw unfit(damaged)
    left -= bytes
    hash.update(buffer)
    return buffer
  }
  const magic = String(await take(Math.min(left, MAGIC.length)))
  if (!/^alonce backup \d/.test(magic)) throw unfit('is no file that alonce backup has written.')
  if (magic !== MAGIC) throw unfit('was written by a newer release. Restore it with that one.')
  while (left > HASH_BYTES) yield await take((await take(4)).readUInt32LE())
  if (
    !hash
      .copy()
      .digest()
      .equals(await take(HASH_BYTES))
  )
    throw unfit(damaged)
}
