import type { MemberId } from '../core/entry.ts'
import type { RaftSettings } from '../core/options.ts'
import type { GroupRecord } from '../group/record.ts'
import type { Disk } from '../log/disk.ts'
import type { LogOptions } from '../log/open.ts'
import type { Clocks, Loop, Network, NodeObserver, RandomSource, StateMachine } from './ports.ts'
import { ROOM_DEFAULTS, type RoomSettings } from './room/settings.ts'
import { FIRST_VERSION } from './versions.ts'

export interface NodeSettings extends RoomSettings {
  readonly tickMs: number
  /** Commands without an answer, and their bytes. Further ones are answered `overloaded`. */
  readonly maxPendingCommands: number
  readonly maxPendingBytes: number
  /** Commands in one entry. An entry is applied in one turn of the loop. */
  readonly maxBatchCommands: number
  /** Bytes of the commands in one entry. */
  readonly maxBatchBytes: number
  /** How long after its arrival a request is answered at the latest, unless it has a timeout of its own. */
  readonly requestTimeoutTicks: number
  /** After applying for this long, a turn of the loop begins no further entry. */
  readonly maxApplyMs: number
  /** Entries applied in one turn of the loop, so that messages are handled in between. */
  readonly maxApplyPerTurn: number
  /** The most that cluster time advances at one reading of the clock, so that a pause does not make everything expire at once. */
  readonly maxTimeStepMs: number
  /** How much faster or slower than real time a member's monotonic clock may run, as a fraction. */
  readonly clockDrift: number
  /** The newest version of the transitions in this release. It is in force once all members know it (`Versions`). */
  readonly version: number
  /** Ticks between two questions for a member's version. */
  readonly versionTicks: number
}

/** What a group begins with. */
export interface FoundingState {
  /** The log's first index. Default: 1. */
  readonly index?: number | undefined
  /** What `snapshot()` of a state machine gave. Default: the initial state. */
  readonly pieces?: AsyncIterable<Uint8Array> | Iterable<Uint8Array> | undefined
}

export interface NodeOptions extends Partial<NodeSettings> {
  /** The record with which this member entered the group. It counts until there is a snapshot. */
  readonly group: GroupRecord
  readonly id: MemberId
  /**
   * - `found`: one of the first members, all of which have the same `group`;
   * - `join`: a new member of an existing group, which adds it;
   * - `resume`: it has run before. It refuses to start with an empty disk. Use only this one once `openNode` has succeeded.
   */
  readonly start: 'found' | 'join' | 'resume'
  readonly founding?: FoundingState | undefined
  readonly disk: Disk
  readonly network: Network
  readonly loop: Loop
  readonly clock: Clocks
  readonly random: RandomSource
  readonly machine: StateMachine
  readonly observer?: NodeObserver | undefined
  /** Runs in each tick. What it throws stops the member. */
  readonly onTick?: (() => void) | undefined
  readonly raft?: Partial<RaftSettings> | undefined
  readonly log?: Omit<LogOptions, 'emptyDisk' | 'restore'> | undefined
}

const DEFAULTS: NodeSettings = {
  ...ROOM_DEFAULTS,
  tickMs: 50,
  maxPendingCommands: 100_000,
  maxPendingBytes: 32 * 1024 * 1024,
  maxBatchCommands: 256,
  maxBatchBytes: 256 * 1024,
  requestTimeoutTicks: 100,
  maxApplyMs: 2,
  maxApplyPerTurn: 256,
  maxTimeStepMs: 1_000,
  clockDrift: 0.001,
  version: FIRST_VERSION,
  versionTicks: 10,
}

/** Options that are `undefined` get their default. */
export const nodeSettings = (options: Partial<NodeSettings>): NodeSettings => {
  const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined))
  return { ...DEFAULTS, ...given }
}
