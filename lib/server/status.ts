import { statfs } from 'node:fs/promises'
import { isVoter } from '../raft/core/configuration.ts'
import type { RaftNode } from '../raft/node/node.ts'
import { systemClock } from '../runtime.ts'
import { PROTOCOL } from '../stores/raft/protocol.ts'
import type { Certificates } from './certificates.ts'
import { claimed, diskFull, diskHangs, type Lack, type MemberStatus, noLeader, recovering, silent } from './mistakes.ts'
import type { Outgoing } from './peers/outgoing.ts'
import type { Transport } from './peers/transport.ts'
import type { Member } from './service.ts'

/** `GET /v1/status` */
export interface ServerStatus {
  readonly status: 'ready' | 'no-leader' | 'disk-full' | 'disk-hangs' | 'recovering'
  /** Why it is not ready, or not whole, in a sentence. */
  readonly problem: string | undefined
  readonly clusterId: string
  /** The cluster began with a backup, or with `alonce recover`. */
  readonly isRestored: boolean
  readonly name: string
  readonly role: string
  readonly leader: string | undefined
  readonly members: readonly MemberStatus[]
  readonly certificateEndsAtMs: number | undefined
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

export interface Surroundings {
  readonly transport: Transport
  readonly certificates: Certificates | undefined
  readonly data: string
  readonly lack: Lack | undefined
}

/** A client has given up by then. */
const HANGS_MS = 3000

export async function statusOf({ node, machine }: Member, surroundings: Surroundings): Promise<ServerStatus> {
  const { data, lack, transport, certificates } = surroundings
  const timeMs = await new Promise<number | undefined>((resolve) =>
    node.read((read) => resolve(read.outcome === 'ready' ? (read.time?.earliest ?? machine.timeMs) : undefined)),
  )
  const freeBytes = await freeBytesIn(data)
  const members = membersOf(node, transport)
  const state = (): Pick<ServerStatus, 'status' | 'problem'> => {
    const { claimant } = transport
    if (claimant) return { status: 'no-leader', problem: claimed(claimant) }
    if (lack) return { status: 'disk-full', problem: diskFull({ data, freeBytes, ...lack }, otherLeader(node)) }
    if (node.stalledMs > HANGS_MS) return { status: 'disk-hangs', problem: diskHangs(data, node.stalledMs, otherLeader(node)) }
    if (timeMs === undefined) return { status: 'no-leader', problem: noLeader(members) }
    if (timeMs < machine.grantsFromMs) return { status: 'recovering', problem: recovering(machine.grantsFromMs - timeMs) }
    return { status: 'ready', problem: silent(members) || undefined }
  }
  const { role, term, applied, lastIndex } = node.status()
  return {
    ...state(),
    clusterId: node.group.clusterId,
    isRestored: machine.grantsFromMs > 0,
    name: node.name,
    role,
    leader: members.find(({ leads }) => leads)?.name,
    members,
    certificateEndsAtMs: certificates?.current.endsAtMs,
    term,
    appliedIndex: applied,
    lag: lastIndex - applied,
    records: machine.size,
    recordBytes: machine.bytes,
    data,
    freeBytes,
    behindMs: role === 'leader' ? timeMs && systemClock.wall() - timeMs : undefined,
    versions: { protocol: PROTOCOL, rules: node.version, node: process.versions.node },
  }
}

export function membersOf(node: RaftNode, { outgoing }: Transport): readonly MemberStatus[] {
  const { lead, configuration, progress, lastIndex } = node.status()
  return node.group.members.map(({ id, name, address }) => {
    const known = progress.find((each) => each.id === id)
    const silence = id === node.id ? undefined : silenceOf(outgoing.get(id))
    return {
      id,
      name,
      address,
      voter: isVoter(configuration, id),
      leads: id === lead,
      lag: known && lastIndex - known.match,
      silence,
    }
  })
}

function silenceOf({ answers, heardAtMs, reason }: Partial<Outgoing> = {}): string | undefined {
  const since = heardAtMs === undefined ? 'yet' : `since ${new Date(heardAtMs).toTimeString().slice(0, 5)}`
  return answers ? undefined : `not answered ${since}${reason ? ` (${reason})` : ''}`
}

export const otherLeader = ({ group, lead, id }: RaftNode): string | undefined =>
  group.members.find((member) => member.id === lead && lead !== id)?.name

export const freeBytesIn = (folder: string): Promise<number> =>
  statfs(folder).then(
    ({ bavail, bsize }) => bavail * bsize,
    () => 0,
  )
