import { type Configuration, membersOf } from '../core/configuration.ts'
import type { MemberId } from '../core/entry.ts'
import type { ConfChange, MemberChange } from '../core/membership-change.ts'
import type { Hello } from './peers.ts'
import { changeTo, type GroupRecord, type Member, type Newcomer } from './record.ts'

/** What a leader decides changes by. A string in place of a change says why it is refused. */
export interface LeaderView {
  readonly id: MemberId
  readonly group: GroupRecord
  readonly configuration: Configuration
  readonly hears: (id: MemberId) => boolean
  readonly hasCaughtUp: (id: MemberId) => boolean
}

/** The change that a leader makes without being asked. */
export const dueChange = (view: LeaderView): ConfChange | undefined =>
  evenFounding(view) ?? strikingOff(view) ?? succession(view) ?? promotion(view)

/** All founders vote at first, so that nothing is served before a majority of them has the record. */
function evenFounding({ id, group, configuration: { voters }, hears }: LeaderView): ConfChange | undefined {
  if (group.revision > 0 || voters.length % 2 === 1) return undefined
  const spare = voters.find((voter) => !hears(voter)) ?? (voters.findLast((voter) => voter !== id) as MemberId)
  return changeTo(group.members, [{ type: 'add-learner', id: spare }])
}

/**
 * A member leaves the record, and so stops, one change after it has left the configuration. Until then the others may not know that
 * its removal is committed, or forget it in a crash, and need its vote. Whoever has this second change on disk knows it for good.
 */
function strikingOff({ group, configuration }: LeaderView): ConfChange | undefined {
  const ids = membersOf(configuration)
  const staying = group.members.filter(({ id }) => ids.includes(id))
  return staying.length < group.members.length ? changeTo(staying, []) : undefined
}

function succession({ group, configuration, hasCaughtUp }: LeaderView): ConfChange | undefined {
  const successor = group.members.find((member) => isSuccessor(group, member) && hasCaughtUp(member.id))
  if (successor?.replaces === undefined) return undefined
  const type = configuration.voters.includes(successor.replaces) ? 'add-voter' : 'update'
  return changeTo(group.members, [{ type, id: successor.id }, remove(successor.replaces)])
}

/** An even number of voters survives no more failures than one voter less, so learners are promoted in pairs. */
function promotion({ group, configuration: { voters, learners }, hasCaughtUp }: LeaderView): ConfChange | undefined {
  const ready = learners.filter(hasCaughtUp)
  const needed = 1 + (voters.length % 2)
  const changes = ready.slice(0, needed).map((id): MemberChange => ({ type: 'add-voter', id }))
  return changes.length === needed ? changeTo(group.members, changes) : undefined
}

/** Records a member's new address, or adds an empty folder with a new name as a learner. */
export function welcome({ group }: LeaderView, asker: Hello): ConfChange | undefined {
  const known = group.members.find(({ diskId }) => diskId === asker.diskId)
  if (known?.address === asker.address) return undefined
  if (known) return changeTo(including(group, { ...known, address: asker.address }), [])
  if (asker.group || group.members.some(({ name }) => name === asker.name)) return undefined
  return changeTo(including(group, nextMember(group, asker)), [{ type: 'add-learner', id: group.nextId }])
}

export function removal({ group, configuration, hears }: LeaderView, name: string): ConfChange | string {
  const ids = group.members.filter((member) => member.name === name).map(({ id }) => id)
  if (ids.length === 0) return `The cluster has no member ${name}.`
  const voters = configuration.voters.filter((id) => !ids.includes(id))
  if (voters.length === 0) return `${name} is the only voter. Replace it instead.`
  const heard = voters.filter(hears).length
  if (2 * heard <= voters.length)
    return `Without ${name}, ${heard} of ${voters.length} voters would answer, which is no majority.`
  return changeTo(group.members, ids.map(remove))
}

/** The successor learns first. It takes the place of an earlier successor that has not caught up. */
export function replacement({ group, configuration }: LeaderView, name: string, by: Hello): ConfChange | string {
  const old = group.members.find((member) => member.name === name)
  if (!old) return `The cluster has no member ${name}.`
  const known = group.members.find(({ diskId }) => diskId === by.diskId)
  const isFree = known ? known !== old && configuration.learners.includes(known.id) : !by.group
  if (!isFree) return `${by.address} can't replace ${name}: that takes an empty folder, or another member that has no vote.`
  const earlier = group.members.filter((member) => member !== known && member.replaces === old.id)
  if (group.members.some((member) => member.name === by.name && ![old, known, ...earlier].includes(member)))
    return `The cluster has a member ${by.name} already.`
  if (!membersOf(configuration).includes(old.id) || isSuccessor(group, old)) return `A change of ${name} is under way.`
  const successor = { ...(known ?? nextMember(group, by)), replaces: old.id }
  return changeTo(including(group, successor), [
    { type: 'add-learner', id: successor.id },
    ...earlier.map(({ id }) => remove(id)),
  ])
}

const remove = (id: MemberId): MemberChange => ({ type: 'remove', id })
const isSuccessor = (group: GroupRecord, { replaces }: Member): boolean => group.members.some(({ id }) => id === replaces)
const nextMember = (group: GroupRecord, { name, address, diskId }: Newcomer): Member => ({
  id: group.nextId,
  name,
  address,
  diskId,
})
const including = (group: GroupRecord, member: Member): readonly Member[] =>
  [...group.members.filter(({ id }) => id !== member.id), member].sort((a, b) => a.id - b.id)
