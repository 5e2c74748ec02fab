import { SeededRandom } from './random.ts'

/**
 * What a seed's world concentrates on. Bugs are found where several rare events meet. A world with a little of everything never gets
 * there, so each one does some things often (Groce and others, "Swarm Testing", 2012).
 *
 * - `all`: a little of everything;
 * - `tails`: leaders whose entries reach no member, or only one, before they are replaced (the paper's figure 8);
 * - `reads`: many reads, late answers, members that restart at once;
 * - `members`: one configuration change after the other, with leaders that fail in between;
 * - `snapshots`: members that are behind and get snapshots, and that apply and restore slowly;
 * - `storage`: writes that take longer than a term.
 */
export type Theme = 'all' | 'tails' | 'reads' | 'members' | 'snapshots' | 'storage'

/** The settings of a seed's world. */
export interface Profile {
  readonly theme: Theme
  readonly founders: number
  readonly clients: number
  readonly keys: number
  readonly horizonMs: number
  readonly faults: number
  readonly loss: number
  readonly repeats: number
  readonly delayMs: number
  readonly tailMs: number
  /** The share of messages that take up to `tailMs` longer. */
  readonly tailShare: number
  readonly diskMs: number
  readonly snapshotEntries: number
  readonly keepEntries: number
  readonly maxApplyPerTurn: number
  readonly sliceBytes: number
  readonly electionTicks: number
  readonly maxMessageBytes: number
  readonly maxInflightMessages: number
  readonly requestTimeoutTicks: number
  /** The delay between waking a member and its turn. */
  readonly turnMs: number
  /** The time to restore each piece of a snapshot. */
  readonly restoreMs: number
  /** The average time between two probes; see `Probes`. */
  readonly probeMs: number
  /** Whether members are added and removed. Otherwise a disk may be damaged, and its member is replaced. */
  readonly changes: boolean
  /** Whether members start by `openMember` (`Administrator`). Otherwise the operator makes changes that no `Roster` would. */
  readonly hasRoster: boolean
}

export const TICK_MS = 10
/** After this time everything must have settled. */
export const SETTLE_MS = 12_000

const THEMES: readonly Theme[] = ['all', 'all', 'all', 'tails', 'tails', 'reads', 'members', 'snapshots', 'storage']

export function profileOf(seed: number): Profile {
  const random = new SeededRandom(seed, 'profile')
  const theme = random.pick(THEMES)
  return { ...general(theme, random), ...particular(theme, random), hasRoster: random.happens(0.25) }
}

function general(theme: Theme, random: SeededRandom): Omit<Profile, 'hasRoster'> {
  return {
    theme,
    founders: random.pick([1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 7]),
    clients: 2 + random.below(3),
    keys: 1 + random.below(2),
    horizonMs: 500 + random.below(900),
    faults: random.happens(0.05) ? 0 : 2 + random.below(11),
    loss: random.happens(0.4) ? 0 : random.fraction() * 0.08,
    repeats: random.happens(0.4) ? 0 : random.fraction() * 0.08,
    delayMs: random.between(0.1, 3),
    tailMs: random.happens(0.3) ? random.between(5, 40) : 1,
    tailShare: 0.1,
    diskMs: random.between(0.02, 1.5),
    snapshotEntries: random.pick([5, 10, 20, 40, 1000]),
    keepEntries: random.pick([0, 0, 3, 15]),
    maxApplyPerTurn: random.pick([1, 3, 100]),
    sliceBytes: random.pick([60, 300, 4096]),
    electionTicks: random.pick([4, 8, 8, 12]),
    maxMessageBytes: random.pick([1, 300, 2000, 2000]),
    maxInflightMessages: random.pick([1, 3, 8, 8]),
    requestTimeoutTicks: random.pick([15, 40, 100]),
    turnMs: random.pick([0.01, 0.01, 0.01, 0.5]),
    restoreMs: random.pick([0, 0.1, 1]),
    probeMs: random.between(10, 60),
    changes: random.happens(0.6),
  }
}

/** The settings that a theme changes. */
function particular(theme: Theme, random: SeededRandom): Partial<Profile> {
  const often = { faults: 8 + random.below(14) }
  switch (theme) {
    case 'all':
      return {}
    case 'tails':
      return {
        ...often,
        founders: random.pick([3, 3, 5]),
        electionTicks: random.pick([3, 4, 6]),
        maxMessageBytes: random.pick([1, 1, 200]),
        requestTimeoutTicks: 100,
        changes: random.happens(0.2),
      }
    case 'reads':
      return {
        ...often,
        founders: random.pick([2, 3, 3, 5]),
        electionTicks: random.pick([4, 6, 12]),
        tailMs: random.between(10, 60),
        tailShare: random.pick([0.1, 0.3]),
        diskMs: random.between(0.02, 0.3),
        probeMs: random.between(2, 8),
        changes: false,
      }
    case 'members':
      return {
        ...often,
        founders: random.pick([2, 3, 3, 4, 5]),
        electionTicks: random.pick([3, 4, 8]),
        maxMessageBytes: random.pick([1, 200, 2000]),
        snapshotEntries: random.pick([3, 5, 20]),
        changes: true,
      }
    case 'snapshots':
      // Few faults: a member gets snapshots only while a leader sends them.
      return {
        faults: 3 + random.below(6),
        founders: random.pick([2, 3, 3, 5]),
        loss: random.pick([0, 0.02]),
        delayMs: random.between(0.1, 1),
        electionTicks: random.pick([8, 12]),
        snapshotEntries: random.pick([2, 3, 5]),
        keepEntries: random.pick([0, 0, 2]),
        maxMessageBytes: random.pick([300, 2000]),
        maxApplyPerTurn: 1,
        turnMs: random.pick([0.1, 0.5, 2]),
        restoreMs: random.pick([0, 1, 5]),
        sliceBytes: random.pick([300, 4096]),
        changes: random.happens(0.7),
      }
    case 'storage':
      return {
        ...often,
        founders: random.pick([3, 3, 5]),
        electionTicks: random.pick([3, 4, 6]),
        diskMs: random.between(0.5, 6),
        maxMessageBytes: random.pick([1, 200, 2000]),
        changes: random.happens(0.3),
      }
  }
}

export type FaultKind =
  | 'crash'
  | 'crash-all'
  | 'crash-leader'
  | 'pause'
  | 'pause-leader'
  | 'pause-then-fall'
  | 'cut'
  | 'split'
  | 'isolate'
  | 'isolate-leader'
  | 'slow-disk'
  | 'eio'
  | 'enospc'
  | 'figure-8'
  | 'flip'
  | 'slow-apply'
  | 'restart-often'
  | 'drop-entries'
  | 'stalled-disk'
  | 'loss'
  | 'transfer'
  | 'change'
  | 'kill-then-power-cut'

/** A fault. The meaning of its numbers depends on its kind. */
export interface Fault {
  readonly at: number
  readonly kind: FaultKind
  readonly lastsMs: number
  /** The member concerned, modulo their number. */
  readonly target: number
  readonly peer: number
  readonly draw: number
}

const ALL: readonly FaultKind[] = [
  'crash',
  'crash',
  'crash',
  'crash-all',
  'crash-leader',
  'crash-leader',
  'pause-leader',
  'pause-leader',
  'split',
  'split',
  'pause',
  'pause',
  'cut',
  'cut',
  'cut',
  'isolate',
  'isolate-leader',
  'isolate-leader',
  'slow-disk',
  'eio',
  'enospc',
  'flip',
  'slow-apply',
  'restart-often',
  'drop-entries',
  'stalled-disk',
  'loss',
  'transfer',
  'change',
  'change',
  'change',
  'kill-then-power-cut',
]

/** In addition to those of `ALL`, which are a third of the faults in every theme. */
const OFTEN: Readonly<Record<Theme, readonly FaultKind[]>> = {
  all: ALL,
  tails: [
    'figure-8',
    'figure-8',
    'figure-8',
    'drop-entries',
    'drop-entries',
    'crash-leader',
    'isolate-leader',
    'isolate-leader',
    'pause-leader',
    'transfer',
    'cut',
    'eio',
  ],
  reads: [
    'pause-then-fall',
    'pause-then-fall',
    'restart-often',
    'restart-often',
    'restart-often',
    'crash-leader',
    'isolate-leader',
    'pause-leader',
    'drop-entries',
    'transfer',
  ],
  members: [
    'figure-8',
    'change',
    'change',
    'change',
    'change',
    'crash-leader',
    'isolate-leader',
    'drop-entries',
    'drop-entries',
    'crash',
    'transfer',
  ],
  snapshots: [
    'slow-apply',
    'slow-apply',
    'slow-apply',
    'slow-apply',
    'isolate',
    'cut',
    'crash',
    'change',
    'change',
    'pause',
    'loss',
    'split',
    'slow-disk',
  ],
  storage: [
    'kill-then-power-cut',
    'stalled-disk',
    'stalled-disk',
    'stalled-disk',
    'slow-disk',
    'slow-disk',
    'drop-entries',
    'isolate-leader',
    'crash-leader',
    'crash',
    'transfer',
    'split',
    'eio',
    'enospc',
  ],
}

export function faultsOf(seed: number, profile: Profile): readonly Fault[] {
  const random = new SeededRandom(seed, 'faults')
  const faults = Array.from({ length: profile.faults }, (): Fault => {
    const at = 20 + random.below(profile.horizonMs)
    const kind = random.pick(random.happens(0.33) ? ALL : OFTEN[profile.theme])
    return {
      at,
      kind,
      lastsMs: 5 + random.fraction() ** 2 * 600,
      target: random.below(60),
      peer: random.below(60),
      draw: random.fraction(),
    }
  })
  return faults.toSorted((a, b) => a.at - b.at)
}
