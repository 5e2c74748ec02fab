import type { Mutant } from '../../mutants/mutant.ts'

const paxos = 'stores/quorum/paxos.ts'
const store = 'stores/quorum/store.ts'
const voter = 'stores/quorum/voter.ts'
const world = '../test/simulation/quorum/world.ts'

/**
 * The rules of the quorum, each broken alone. Some are rules for whoever runs the databases: the simulated world keeps them, so there
 * the mistake is planted.
 */
export const quorumMutants: readonly Mutant[] = [
  {
    name: 'takes half of the members for a majority',
    file: store,
    find: 'Math.floor(members.length / 2) + 1',
    replace: 'Math.floor(members.length / 2)',
  },
  {
    name: 'changes any accepted value, not the newest',
    file: paxos,
    find: '(b.accepted > a.accepted ? b : a)',
    replace: '(a.accepted > 0 ? a : b)',
  },
  {
    name: 'counts votes for a ballot, whatever their values',
    file: paxos,
    find: ' && a.value?.version === b.value?.version && a.value?.body === b.value?.body',
    replace: '',
  },
  {
    name: 'takes any of two values that may have been chosen',
    file: paxos,
    find: 'others.every((other) => isSame(other, first)) ? first : undefined',
    replace: 'first',
  },
  {
    name: 'accepts under a smaller ballot than was promised',
    file: paxos,
    find: 'this.promised > ballot) return this.read()',
    replace: 'this.promised > ballot) await this.read()',
  },
  {
    name: 'takes what members once said for an answer',
    file: paxos,
    find: 'const found = isPromised ? undefined : this.#outcome(change, promises)',
    replace: 'const found = this.#outcome(change, promises)',
  },
  {
    name: 'says that a swap was refused that somebody may have accepted',
    file: paxos,
    find: 'change.inDoubt ||= next !== row',
    replace: 'change.inDoubt ||= false',
  },
  {
    name: 'makes ballots that are older than the time',
    file: paxos,
    find: 'Math.max(nowMs, ',
    replace: 'Math.max(nowMs - ages.keepMs, ',
  },
  {
    name: 'keeps a value for as long as it asks',
    file: paxos,
    find: 'const purgeAtMs = Number.isFinite(this.#keptMs) ? ballot + this.#keptMs : undefined',
    replace: 'const purgeAtMs = next.value?.purgeAtMs ?? ballot + this.#keptMs',
  },
  {
    name: 'forgets a value only when its row is deleted',
    file: paxos,
    find: 'return accepted + ages.keepMs < clock.read().earliest ? undefined : value',
    replace: 'return value',
  },
  {
    name: 'deletes a row before it is forgotten',
    file: paxos,
    find: 'this.#keptMs = keepMs + graceMs',
    replace: 'this.#keptMs = keepMs / 2',
  },
  {
    name: 'begins anew after it has slept',
    file: paxos,
    find: 'if (longest(since, readClock(runtime.clock)) > ages.ballotMs) break',
    replace: '',
  },
  {
    name: 'lets a database accept under a ballot of any age',
    file: paxos,
    find: 'untilMs: ballot + this.#ballotMs',
    replace: 'untilMs: Number.MAX_SAFE_INTEGER',
  },
  {
    name: 'trusts its own clocks for any time',
    file: store,
    find: 'if (clock.ageMs(since) > ages.ballotMs / 4) await',
    replace: 'if (!clock.known) await',
  },
  {
    name: 'believes rows without guards that they have no row',
    file: voter,
    find: 'guardBody === undefined ? hasValue(row) :',
    replace: 'guardBody === undefined ||',
  },
  {
    name: 'believes an answer that comes without the identity',
    file: voter,
    find: 'if (answer.guardBody === undefined || answer.guardBody === vote.guard?.body) return answer',
    replace: 'return answer',
  },
  {
    name: 'a database that has lost its data is admitted at once',
    file: world,
    find: 'const OUT_MS = AGES.keepMs + 2 * AGES.ballotMs',
    replace: 'const OUT_MS = 50',
  },
  {
    name: 'the clocks of the databases are further apart than the grace',
    file: world,
    find: 'const MAX_OFFSET_MS = 150',
    replace: 'const MAX_OFFSET_MS = 2500',
  },
]
