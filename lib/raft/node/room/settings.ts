/** Sizes of entries are those of `RetainedEntries`: the data, and 512 bytes for each. */
export interface RoomSettings {
  /** A snapshot is taken after this many bytes of entries, or after a 32nd of the last snapshot's size if that is more. */
  readonly snapshotAfterBytes: number
  /** Bytes of entries that are kept before a snapshot, for followers that are a little behind. */
  readonly keepBytes: number
  /** The most that is kept for a follower that catches up by a snapshot. Entries are in memory too. */
  readonly maxKeepBytes: number
  /** Ticks until what failed for lack of room is tried again. */
  readonly roomRetryTicks: number
  /** Parts of a snapshot that are sent and not yet acknowledged. */
  readonly partsInFlight: number
  /** Ticks without progress after which a part of a snapshot is sent again; more on a line that is slower than that. */
  readonly partRetryTicks: number
  /** After this many times `partRetryTicks` without a response, the transfer has failed. */
  readonly maxPartAttempts: number
}

const MIB = 1024 * 1024

export const ROOM_DEFAULTS: RoomSettings = {
  // About 100,000 commands, which a start replays in well under a second.
  snapshotAfterBytes: 6 * MIB,
  keepBytes: 4 * MIB,
  maxKeepBytes: 256 * MIB,
  roomRetryTicks: 10,
  partsInFlight: 8,
  partRetryTicks: 4,
  maxPartAttempts: 10,
}

/** After this many ticks of silence, both sides give up a transfer. */
export const patienceTicks = (settings: RoomSettings): number => settings.partRetryTicks * settings.maxPartAttempts
