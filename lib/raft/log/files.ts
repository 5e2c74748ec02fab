import type { MemberId } from '../core/entry.ts'
import { type Finding, foreign, type Refusal } from './failure.ts'

/** The names of the log's files, and the member that they belong to. */

/** 16 digits hold every number in use, so that names sort as their numbers do. */
const digits = (value: number): string => String(value).padStart(16, '0')

export const segmentName = (sequence: number): string => `segment-${digits(sequence)}.log`
/** Not `.snap`: `jest -u` deletes such files anywhere in its project. */
export const snapshotName = (index: number): string => `snapshot-${digits(index)}.state`
/** An empty file that says how far the segments go: nothing else would miss the newest one. */
export const markName = (sequence: number): string => `newest-${digits(sequence)}.mark`
/** A file has this name until it is complete. The next start removes what is left of such files. */
export const temporary = (name: string): string => `${name}.tmp`

export interface Listing {
  /** Sequence numbers, ascending. */
  readonly segments: readonly number[]
  /** Indexes, ascending. */
  readonly snapshots: readonly number[]
  /** Sequence numbers, ascending. */
  readonly marks: readonly number[]
  readonly temporaries: readonly string[]
}

/** Ignores files of others, such as `lost+found`. */
export function sortListing(names: readonly string[]): Listing {
  const numbers = (pattern: RegExp): number[] =>
    names
      .map((name) => Number(pattern.exec(name)?.[1] ?? -1))
      .filter((value) => value >= 0)
      .sort((a, b) => a - b)
  return {
    segments: numbers(/^segment-(\d{16})\.log$/),
    snapshots: numbers(/^snapshot-(\d{16})\.state$/),
    marks: numbers(/^newest-(\d{16})\.mark$/),
    temporaries: names.filter((name) => /^(segment|snapshot)-\d{16}\.(log|state)\.tmp$/.test(name)).sort(),
  }
}

/** The owner of the files. It is written into each, and compared before anything else in the file is used. */
export interface Identity {
  /** 1 to 200 bytes, chosen once, when the cluster is founded. */
  readonly clusterId: string
  readonly memberId: MemberId
}

export const FORMAT_VERSION = 1
export const MAX_CLUSTER_ID_BYTES = 200

/** The first fields of a file's header. */
export interface Origin extends Identity {
  readonly version: number
}

/** Why a file with this header must not be used; undefined if it is this member's own. */
export function checkOrigin(found: Origin | 'other version', own: Identity, at: Omit<Finding, 'what'>): Refusal | undefined {
  // First, since a field of another version may have another meaning.
  if (found === 'other version')
    return foreign(
      { ...at, what: 'Written by a newer release of Alonce' },
      `This one reads format ${FORMAT_VERSION} and has changed nothing. Install the release that wrote the file, or a later one.`,
    )
  if (found.clusterId !== own.clusterId)
    return foreign(
      { ...at, what: `Belongs to cluster "${found.clusterId}", not to "${own.clusterId}"` },
      'Correct the cluster id or the directory: two clusters must not share one.',
    )
  if (found.memberId !== own.memberId)
    return foreign(
      { ...at, what: `Belongs to member ${found.memberId}, not to ${own.memberId}` },
      "Correct the member id or the directory: a member must not use another's votes.",
    )
  return undefined
}
