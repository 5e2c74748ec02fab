import { after, isConfChange, type MemberId } from '../core/entry.ts'
import { decodeConfChange } from '../core/membership-change.ts'
import { firstStart } from '../group/first-start.ts'
import { claimFolder } from '../group/folder.ts'
import { type Seat, writeIdentity } from '../group/identity-file.ts'
import { addressesOf, type Hello, type Peers } from '../group/peers.ts'
import { afterChange, foundingRecord, type GroupRecord, newer, randomId } from '../group/record.ts'
import { Roster } from '../group/roster.ts'
import { failStop } from '../log/fail-stop.ts'
import { type NodeParts, RaftNode } from './node.ts'
import { readParts } from './open.ts'
import { type FoundingState, type NodeOptions, nodeSettings } from './options.ts'

export interface MemberOptions extends Omit<NodeOptions, 'id' | 'group' | 'start' | 'onTick'> {
  /** If given, it must be the folder's. */
  readonly name: string | undefined
  /** Names a new folder when no name is given. Later the folder's own name counts: a container's host name changes. */
  readonly defaultName: string
  /** What the others are told. */
  readonly address: string
  /** Used if this start founds a cluster. Cluster time begins at `timeMs`. With `pieces` it founds one, or fails. */
  readonly founding: FoundingState & { readonly timeMs: number; readonly restoredFrom?: string }
  /** Without it the member is alone. */
  readonly peers?: Peers | undefined
  /** The newest record that other members of the folder's cluster have shown before this start. */
  readonly heardOf?: GroupRecord | undefined
  /** What a first start is waiting for, whenever that changes. */
  readonly onWaiting?: ((sentence: string) => void) | undefined
  /** Ends the waiting of a first start. */
  readonly signal?: AbortSignal | undefined
}

export type MemberNode = RaftNode & { readonly name: string; readonly members: Pick<Roster, 'remove' | 'replace'> }

const FOUNDER = 1 as MemberId
const NO_PEERS: Peers = { ask: () => Promise.reject(new Error('no transport')), listen: () => undefined }
/** Between two rounds of a first start. */
const PAUSE_TICKS = 4

/**
 * Starts the member that the folder belongs to. An empty folder asks its peers, and joins their cluster or founds one. The process
 * may be killed at any point.
 *
 * @throws MemberFailure, LogFailure if the folder can't be used. The message says what to do.
 */
export async function openMember(options: MemberOptions): Promise<MemberNode> {
  const { name, defaultName, address, random, founding, peers = NO_PEERS } = options
  const disk = failStop(options.disk)
  const fresh = { name: name ?? defaultName, diskId: randomId(random), isRestored: founding.pieces !== undefined }
  const identity = await claimFolder(disk, { name, fresh })
  const listed = peers.join?.length ? [] : (peers.members ?? []).toSorted()
  const own: Hello = { name: identity.name, address, diskId: identity.diskId, listed, group: identity.seat?.group }
  peers.listen({ hello: () => own, answer: () => own, receive: () => undefined, addressOf: () => undefined })
  const seat = identity.seat ?? (await findSeat(own, peers, options))
  const seated: NodeOptions = { ...options, ...seat, ...(identity.seat ? { start: 'resume' } : firstLog(seat, founding)) }
  const parts = await readParts(seated)
  try {
    if (!identity.seat) await writeIdentity(disk, { ...identity, seat })
  } catch (error) {
    await parts.log.close()
    throw error
  }
  const group = [seat.group, options.heardOf ?? seat.group, committedGroup(parts)].reduce(newer)
  const node = new RaftNode({ ...seated, onTick: () => members.tick() }, parts)
  const members: Roster = new Roster(node, { ...own, group }, peers)
  return Object.assign(node, { name: identity.name, members })
}

/** What the record will be after the replay. Until then the member would call addresses that may be another server's by now. */
function committedGroup({ log, state, at, hardState }: NodeParts): GroupRecord {
  const changes = log.entries(after(at.index), after(log.lastIndex)).filter(isConfChange)
  return changes
    .filter(({ index }) => index <= hardState.commit)
    .reduce((group, { data }) => afterChange(group, decodeConfChange(data)), state.group)
}

/** A backup is restored by one member; the others join it. */
async function findSeat(own: Hello, peers: Peers, options: MemberOptions): Promise<Seat> {
  const { founding, random, clock, onWaiting: waiting = () => undefined } = options
  const origin = founding.restoredFrom ? { restoredFrom: founding.restoredFrom } : {}
  if (founding.pieces !== undefined || addressesOf(peers, undefined).length === 0)
    return { id: FOUNDER, group: { ...foundingRecord(randomId(random), [own], founding.timeMs), ...origin } }
  const began = clock.monotonic()
  const beginning = await firstStart(own, { peers, waiting, pause: () => pause(options) })
  if ('seat' in beginning) return beginning.seat
  return { id: FOUNDER, group: foundingRecord(randomId(random), beginning.founders, founding.timeMs + clock.monotonic() - began) }
}

/** Several founders each write the same first snapshot, from the record alone. Whoever comes later is sent one. */
function firstLog({ group }: Seat, founding: FoundingState): Pick<NodeOptions, 'start' | 'founding'> {
  return { start: group.revision === 0 ? 'found' : 'join', founding: group.members.length === 1 ? founding : undefined }
}

async function pause(options: MemberOptions): Promise<void> {
  await new Promise<void>((resolve) => {
    const stop = options.loop.every(PAUSE_TICKS * nodeSettings(options).tickMs, () => {
      stop()
      resolve()
    })
  })
  options.signal?.throwIfAborted()
}
