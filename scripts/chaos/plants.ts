import type { Edit } from './build.ts'
import type { FaultName } from './faults.ts'

export interface Plant {
  readonly what: string
  readonly edits: readonly Edit[]
  /** The faults of the usual schedule that bring it out. */
  readonly faults: readonly FaultName[]
  /** Any other anomaly does not count as finding it. */
  readonly shows: RegExp
}

export const PLANTS: Readonly<Record<string, Plant>> = {
  'no-fsync': {
    what: 'no fsync before the answer',
    edits: [
      ['raft/log/disk.ts', 'O_RDWR | constants.O_DSYNC', 'O_RDWR'],
      ['raft/log/disk.ts', 'O_TRUNC | constants.O_DSYNC', 'O_TRUNC'],
      // Headers are synced. Without them a member would refuse its files, which is too easy to find.
      [
        'raft/log/disk.ts',
        '=> writeFully(handle, offset, bytes)',
        '=> writeFully(handle, offset, bytes).then(() => offset || handle.sync())',
      ],
    ],
    faults: ['kill-all'],
    shows: /^(Lost or changed|Stale read)|STORE_SCHEMA/,
  },
  'deposed-read': {
    what: 'a read by a leader that is none any more',
    edits: [['raft/core/reads.ts', "raft.settings.readMode === 'lease-based' && !raft.sentTimeoutNow", 'true']],
    faults: ['depose'],
    shows: /^Stale read/,
  },
  'earlier-reign': {
    what: 'reads confirmed by answers from an earlier reign',
    edits: [['raft/core/progress.ts', 'this.ackedRound = 0', '']],
    faults: ['depose'],
    shows: /^Stale read/,
  },
  'lease-anew': {
    what: 'a lease set anew at failover',
    edits: [
      ['raft/node/applier.ts', 'observer.applied?.(entry)', 'if (entry.data.length === 0) globalThis.electedAtMs = state.timeMs'],
      [
        'server/state/decision.ts',
        'const after = ',
        `if (before?.holder?.sinceMs < globalThis.electedAtMs && command.leaseMs)
          before.holder.expiresAtMs = Math.max(before.holder.expiresAtMs, globalThis.electedAtMs + command.leaseMs)
        const after = `,
      ],
    ],
    faults: ['kill'],
    shows: /^Against the (model|invariants)/,
  },
  'majority-founds': {
    what: 'founding by a majority alone',
    edits: [['raft/group/first-start.ts', 'if (silent.length > 0) {', 'if (silent.length >= answers.length) {']],
    faults: ['kill'],
    shows: /^Two clusters/,
  },
}
