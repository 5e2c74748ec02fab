import { decodeObject, encodeObject } from './encoding.ts'
import type { EntryId, MemberId } from './entry.ts'
import { invariant } from './invariant.ts'
import type { JointQuorum } from './quorum.ts'

/**
 * The members of the group (thesis chapter 4). Every list is sorted and without duplicates.
 *
 * `votersOutgoing` and `learnersNext` are empty except in a joint configuration. Learners receive the log and have no vote.
 */
export interface Configuration extends JointQuorum {
  readonly learners: readonly MemberId[]
  /** Voters of the outgoing half that become learners when it is left: no member is voter and learner at once. */
  readonly learnersNext: readonly MemberId[]
  /** Whether the leader leaves the joint configuration without being asked, as soon as it is in force. */
  readonly autoLeave: boolean
}

export const NO_MEMBERS: Configuration = Object.freeze({
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
})

/** The state up to `index`, which replaces the entries up to there. */
export interface Snapshot extends EntryId {
  readonly configuration: Configuration
  /** Opaque to the core: the state itself, or the name under which a transport fetches it. */
  readonly data: Uint8Array
}

export const isJoint = (configuration: Configuration): boolean => configuration.votersOutgoing.length > 0

export const isVoter = (configuration: Configuration, id: MemberId): boolean =>
  configuration.voters.includes(id) || configuration.votersOutgoing.includes(id)

/** The voters of both halves, ascending. */
export const votersOf = (configuration: Configuration): readonly MemberId[] =>
  union(configuration.voters, configuration.votersOutgoing)

/** All members that the leader replicates to, ascending. `learnersNext` are among the voters of the outgoing half. */
export const membersOf = (configuration: Configuration): readonly MemberId[] =>
  union(votersOf(configuration), configuration.learners)

/** Ascending, without duplicates. */
export function union(a: readonly MemberId[], b: readonly MemberId[]): readonly MemberId[] {
  return [...new Set([...a, ...b])].sort((x, y) => x - y)
}

/** For example `voters=(1 2 3)&&(1) learners=(4) autoleave`. */
export function describeConfiguration(configuration: Configuration): string {
  const ids = (list: readonly MemberId[]): string => `(${list.join(' ')})`
  const parts = [`voters=${ids(configuration.voters)}${isJoint(configuration) ? `&&${ids(configuration.votersOutgoing)}` : ''}`]
  if (configuration.learners.length > 0) parts.push(`learners=${ids(configuration.learners)}`)
  if (configuration.learnersNext.length > 0) parts.push(`learners_next=${ids(configuration.learnersNext)}`)
  if (configuration.autoLeave) parts.push('autoleave')
  return parts.join(' ')
}

/** For the head of a snapshot. */
export const encodeConfiguration = (configuration: Configuration): Uint8Array => encodeObject(configuration)

export function decodeConfiguration(data: Uint8Array): Configuration {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = decodeObject(data) ?? {}
  invariant(typeof autoLeave === 'boolean', unreadable)
  return {
    voters: decodeIds(voters),
    votersOutgoing: decodeIds(votersOutgoing),
    learners: decodeIds(learners),
    learnersNext: decodeIds(learnersNext),
    autoLeave,
  }
}

function decodeIds(value: unknown): readonly MemberId[] {
  invariant(Array.isArray(value) && value.every((id) => Number.isSafeInteger(id) && id > 0), unreadable)
  return union(value as MemberId[], [])
}

const unreadable = (): string => 'the configuration of a snapshot cannot be read'

export const isSoleVoter = ({ voters, votersOutgoing }: Configuration, id: MemberId): boolean =>
  voters.length === 1 && voters[0] === id && votersOutgoing.length === 0
