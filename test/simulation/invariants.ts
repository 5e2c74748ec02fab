import { type Configuration, isVoter } from '../../lib/raft/core/configuration.ts'
import { type Entry, isConfChange, type LogIndex, type MemberId } from '../../lib/raft/core/entry.ts'
import type { StableLog } from '../../lib/raft/core/log.ts'
import type { RaftStatus } from '../../lib/raft/core/status.ts'
import type { AppliedTo } from '../../lib/raft/node/applier.ts'
import type { CommandOutcome } from '../../lib/raft/node/outcomes.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import type { ReadOutcome } from '../../lib/raft/node/reads.ts'
import { CommandOutcomes } from './command-outcomes.ts'
import { Configurations } from './configurations.ts'
import { mixBytes } from './random.ts'
import { verify } from './violation.ts'

/** What a member's disk has acknowledged. It is kept outside of the member, and must be there after any crash. */
interface Mirror {
  /** The term of each entry, by index. */
  terms: number[]
  base: number
  last: number
  lastTerm: number
  /** `term`: in the last message that it sent; `stepTerm`: after its last step. */
  term: number
  stepTerm: number
  commit: number
  applied: number
  configuration: Configuration | undefined
  /** The indexes of configuration changes. */
  changes: readonly number[]
}

/** The paper's safety properties (figure 3), and the durability of the disks, checked after every step. */
export class Invariants {
  readonly #leaders = new Map<number, MemberId>()
  /** The first entry seen for each index and term, with the term before it. */
  readonly #entries = new Map<string, string>()
  readonly #decided = new Map<number, { readonly term: number; readonly content: string }>()
  readonly #digests = new Map<number, number>()
  readonly #mirrors = new Map<MemberId, Mirror>()
  readonly #votes = new Map<string, MemberId>()
  /** The highest entry that was committed in each term. */
  readonly #committedIn = new Map<number, { readonly index: number; readonly term: number }>()
  readonly #configurations: Configurations
  readonly #outcomes = new CommandOutcomes((index) => this.#decided.get(index)?.term)
  highest = 1
  highestApplied = 0

  constructor(founders: readonly MemberId[]) {
    this.#configurations = new Configurations(founders)
  }

  get elections(): number {
    return this.#leaders.size
  }

  /** Log matching by induction: for each index and term there is one entry, and one term before it. */
  #enter(entry: Entry, termBefore: number | undefined): void {
    const key = `${entry.index}:${entry.term}`
    const content = contentOf(entry)
    const known = this.#entries.get(key)
    const [knownContent, knownBefore] = known?.split('|') ?? []
    verify(known === undefined || knownContent === content, () => `log matching: there are two entries ${key}`)
    if (known === undefined) this.#outcomes.placed(entry)
    if (known === undefined || (knownBefore === '' && termBefore !== undefined))
      this.#entries.set(key, `${content}|${termBefore ?? ''}`)
    if (termBefore !== undefined && knownBefore !== undefined && knownBefore !== '')
      verify(
        knownBefore === String(termBefore),
        () => `log matching: the entry before ${key} has term ${knownBefore} and term ${termBefore}`,
      )
  }

  /** State-machine safety: every member applies the same entry at an index, and gets the same state. */
  applied(id: MemberId, entry: Entry, digest: number): void {
    const { index } = entry
    const content = `${entry.term}:${contentOf(entry)}`
    const decided = this.#decided.get(index)
    verify(
      decided === undefined || decided.content === content,
      () => `member ${id} applies another entry ${index} than the others`,
    )
    if (!decided) {
      this.#decided.set(index, { term: entry.term, content })
      this.#outcomes.decided(entry)
      if (isConfChange(entry)) this.#configurations.decided(entry)
    }
    this.highestApplied = Math.max(this.highestApplied, index)
    this.#sameState(id, index, digest)
  }

  restored(id: MemberId, { index, configuration }: AppliedTo, digest: number): void {
    this.#sameState(id, index, digest)
    this.#configurations.verifyAt(id, index, configuration)
  }

  told(probe: number, { outcome }: CommandOutcome): void {
    this.#outcomes.told(probe, outcome)
  }

  /** `bound` was committed when the read was requested. */
  read(id: MemberId | 0, outcome: ReadOutcome, bound: number): void {
    if (outcome.outcome !== 'ready') return
    verify(
      outcome.index >= bound,
      () => `member ${id} answers a read with the state at ${outcome.index}, but ${bound} was committed before`,
    )
  }

  #sameState(id: MemberId, index: number, digest: number): void {
    const known = this.#digests.get(index)
    verify(known === undefined || known === digest, () => `member ${id} has another state at ${index} than the others`)
    this.#digests.set(index, digest)
  }

  /** After a step of `id`; `at` is what its state machine has applied. */
  check(status: RaftStatus, durable: StableLog, at: AppliedTo): void {
    const { id, term, commit, applied, configuration } = status
    const mirror = this.follow(id, durable)
    verify(commit >= mirror.commit, () => `member ${id} lowers its commit index from ${mirror.commit} to ${commit}`)
    verify(applied <= at.index, () => `member ${id} reports entry ${applied} as applied, but its state is that of ${at.index}`)
    if (configuration !== mirror.configuration) this.#configurations.verifyKnown(id, configuration)
    const before = mirror.configuration ?? configuration
    mirror.commit = commit
    mirror.applied = applied
    mirror.configuration = configuration
    mirror.stepTerm = term
    if (mirror.changes.length > 1) this.#checkChanges(id, mirror)
    if (commit > this.highest) {
      // A change may have come into force in this step, after the commit was counted by the old configuration.
      const entryTerm = this.#durableTerm(commit, [configuration, before])
      verify(entryTerm !== undefined, () => `member ${id} commits ${commit}, but no majority has it on disk`)
      this.highest = commit
      this.#committedIn.set(term, { index: commit, term: entryTerm })
      this.#verifySettled(commit, entryTerm)
    }
    if (status.role === 'leader') this.#checkLeader(status)
  }

  /**
   * One change at a time: a member with a second change on its disk knows that the first one is committed. Only for this reason
   * do its majorities overlap with those of every configuration that is in force elsewhere.
   */
  #checkChanges(id: MemberId, { changes, commit }: Mirror): void {
    const open = changes.filter((index) => index > commit)
    verify(open.length < 2, () => `member ${id} has configuration changes at ${open}, but only ${commit} is committed`)
  }

  #checkLeader({ id, term, lastIndex }: RaftStatus): void {
    const leader = this.#leaders.get(term)
    verify(leader === undefined || leader === id, () => `election safety: ${leader} and ${id} both lead in term ${term}`)
    if (leader !== undefined) return
    this.#leaders.set(term, id)
    const mirror = this.#mirrors.get(id)
    // A leader that was elected while another one of a later term existed needs only what was committed before its own term.
    for (const [earlier, commit] of this.#committedIn)
      verify(
        earlier >= term || (lastIndex > commit.index && mirror !== undefined && holds(mirror, commit)),
        () =>
          `leader completeness: leader ${id} of term ${term}, whose log ends at ${lastIndex}, lacks entry ${commit.index} of term ${commit.term}`,
      )
  }

  /** A committed entry is on the disks of a majority, of each half of a joint configuration. Returns the entry's term. */
  #durableTerm(index: number, configurations: readonly Configuration[]): number | undefined {
    const terms = new Set([...this.#mirrors.values()].map((mirror) => mirror.terms[index]))
    return [...terms].find(
      (term): term is number =>
        term !== undefined &&
        configurations.some((configuration) => isMajority(configuration, (id) => holds(this.#mirrors.get(id), { index, term }))),
    )
  }

  /**
   * A committed entry stays committed: no member without it could be elected, even if all members stopped now and only their disks
   * were left. (In the paper's figure 8 an entry on a majority of the disks can still be lost.)
   */
  #verifySettled(index: number, term: number): void {
    for (const [id, mirror] of this.#mirrors) {
      const { configuration, changes, applied, commit } = mirror
      if (!configuration || holds(mirror, { index, term }) || !isVoter(configuration, id)) continue
      // It knows that its configuration is out of date, and starts no election.
      if (changes.some((change) => change > applied && change <= commit)) continue
      const grants = (voter: MemberId): boolean => isUpToDate(mirror, this.#mirrors.get(voter))
      verify(
        !isMajority(configuration, grants),
        () => `entry ${index} of term ${term} is committed too early: member ${id} lacks it and could be elected`,
      )
    }
  }

  follow(id: MemberId, durable: StableLog): Mirror {
    const mirror = this.#mirrors.get(id) ?? {
      terms: [],
      base: 0,
      last: 0,
      lastTerm: 0,
      term: 0,
      stepTerm: 0,
      commit: 0,
      applied: 0,
      configuration: undefined,
      changes: [],
    }
    this.#mirrors.set(id, mirror)
    const last = durable.lastIndex()
    const lastTerm = durable.term(last) ?? 0
    const base = durable.firstIndex() - 1
    if (last === mirror.last && lastTerm === mirror.lastTerm && base === mirror.base) return mirror
    let from = last + 1
    while (from > base + 1 && mirror.terms[from - 1] !== durable.term((from - 1) as LogIndex)) from--
    let changes = mirror.changes.filter((index) => index > base && index < from)
    for (const entry of durable.entries(from as LogIndex, (last + 1) as LogIndex, Number.POSITIVE_INFINITY) ?? []) {
      if (isConfChange(entry)) changes = [...changes, entry.index]
      this.#enter(entry, durable.term((entry.index - 1) as LogIndex))
      mirror.terms[entry.index] = entry.term
    }
    mirror.terms.length = last + 1
    Object.assign(mirror, { last, lastTerm, base, changes })
    return mirror
  }

  /** The member restarts. Everything that its disk acknowledged must be there. */
  restarted(
    id: MemberId,
    durable: StableLog,
    hardState: { readonly term: number; readonly vote: number; readonly commit: number },
  ): void {
    const mirror = this.#mirrors.get(id)
    if (!mirror) return
    const [first, last] = [durable.firstIndex(), durable.lastIndex()]
    for (const [index, { term }] of this.#decided) {
      if (index > mirror.last || mirror.terms[index] !== term) continue
      const there = index < first || (index <= last && durable.term(index as LogIndex) === term)
      verify(there, () => `member ${id} lost entry ${index} in a crash, although its disk had it`)
    }
    verify(hardState.term >= mirror.term, () => `member ${id} was in term ${mirror.term} and restarts in ${hardState.term}`)
    Object.assign(mirror, { commit: 0, applied: 0, configuration: undefined, stepTerm: hardState.term })
  }

  /** Persist before send: what a message claims must be on the sender's disk. */
  sent(message: PeerMessage, durable: StableLog | undefined): void {
    if (message.type === 'MsgVoteResp' && !message.reject) {
      const key = `${message.from} in term ${message.term}`
      const before = this.#votes.get(key)
      verify(before === undefined || before === message.to, () => `member ${key} votes for ${before} and for ${message.to}`)
      this.#votes.set(key, message.to)
    }
    const mirror = this.#mirrors.get(message.from)
    if (mirror && (message.type === 'MsgVoteResp' || message.type === 'MsgAppResp'))
      mirror.term = Math.max(mirror.term, message.term)
    if (message.type !== 'MsgAppResp' || message.reject || !durable) return
    const { from, index, term } = message
    // Of an earlier term: the entry was written and replaced in one write. The voters that elected the next leader do not have it, so
    // this acknowledgement can never complete a majority.
    if (mirror && term < mirror.stepTerm) return
    verify(
      durable.lastIndex() >= index,
      () => `member ${from} acknowledges ${index}, but its disk ends at ${durable.lastIndex()}`,
    )
  }
}

const holds = (mirror: Mirror | undefined, { index, term }: { readonly index: number; readonly term: number }): boolean =>
  mirror !== undefined && (mirror.base >= index || mirror.terms[index] === term)

const isUpToDate = ({ last, lastTerm }: Mirror, than: Mirror | undefined): boolean =>
  than === undefined || lastTerm > than.lastTerm || (lastTerm === than.lastTerm && last >= than.last)

function isMajority({ voters, votersOutgoing }: Configuration, says: (id: MemberId) => boolean): boolean {
  const isOf = (half: readonly MemberId[]): boolean => half.length === 0 || half.filter(says).length * 2 > half.length
  return isOf(voters) && isOf(votersOutgoing)
}

const contentOf = ({ kind, data }: Entry): string => `${kind}/${data.length}/${mixBytes(0, data)}`
