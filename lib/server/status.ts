import { statfs } from 'node:fs/promises'
import { systemClock } from '../runtime.ts'
import { PROTOCOL } from '../stores/raft/protocol.ts'
import { diskFull, recovering } from './mistakes.ts'
import type { Member } from './service.ts'

/** `GET /v1/status` */
export interface ServerStatus {
  readonly status: 'ready' | 'no-leader' | 'disk-full' | 'recovering'
  /** Why it is not ready, in a sentence. */
  readonly problem: string | undefined
  readonly clusterId: string
  readonly name: string
  readonly role: string
  readonly term: number
  readonly appliedIndex: number
  /** Entries that are not applied yet. */
  readonly lag: number
  readonly records: number
  readonly recordBytes: number
  readonly data: string
  readonly freeBytes: number
  /** How far the cluster's time is behind this machine's clock. Leases do not depend on it. */
  readonly behindMs: number | undefined
  readonly versions: { readonly protocol: string; readonly rules: number; readonly node: string }
}

export interface Folder {
  readonly data: string
  /** The room that the next write lacks; `undefined` while there is enough. */
  readonly neededBytes: number | undefined
}

export async function statusOf({ node, machine }: Member, { data, neededBytes }: Folder): Promise<ServerStatus> {
  const timeMs = await new Promise<number | undefined>((resolve) =>
    node.read((read) => resolve(read.outcome === 'ready' ? read.time?.earliest : undefined)),
  )
  const freeBytes = await freeBytesIn(data)
  const state = (): Pick<ServerStatus, 'status' | 'problem'> => {
    if (neededBytes !== undefined) return { status: 'disk-full', problem: diskFull(data, freeBytes, neededBytes) }
    if (timeMs === undefined) return { status: 'no-leader', problem: 'The server is starting or stopping, or its disk hangs.' }
    if (timeMs < machine.grantsFromMs) return { status: 'recovering', problem: recovering(machine.grantsFromMs - timeMs) }
    return { status: 'ready', problem: undefined }
  }
  const { id, role, term, applied, lastIndex } = node.status()
  const { clusterId, members } = node.group
  return {
    ...state(),
    clusterId,
    name: members.find((member) => member.id === id)?.name ?? '',
    role,
    term,
    appliedIndex: applied,
    lag: lastIndex - applied,
    records: machine.size,
    recordBytes: machine.bytes,
    data,
    freeBytes,
    behindMs: timeMs && systemClock.wall() - timeMs,
    versions: { protocol: PROTOCOL, rules: node.version, node: process.versions.node },
  }
}

export const freeBytesIn = (folder: string): Promise<number> =>
  statfs(folder).then(
    ({ bavail, bsize }) => bavail * bsize,
    () => 0,
  )
