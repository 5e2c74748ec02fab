import type { Seat } from './identity-file.ts'
import { addressesOf, askAll, type Hello, type Peers, type Round } from './peers.ts'
import { type GroupRecord, type Newcomer, newer } from './record.ts'

/** The founders are sorted by name; this process is the first. */
export type Beginning = { readonly seat: Seat } | { readonly founders: readonly Newcomer[] }
type Decision = Beginning | { readonly waiting: string; readonly group?: GroupRecord }

export interface FirstStartPorts {
  readonly peers: Peers
  /** Between two rounds. Rejects to give up. */
  readonly pause: () => Promise<void>
  readonly waiting: (sentence: string) => void
}

/**
 * An empty folder asks the others until one has a seat for it, or until it may found the cluster.
 *
 * Founding takes an answer from every listed member. A majority could found twice: a and b found while c is down, a's disk is
 * replaced, b restarts, and a and c find each other empty. It also takes the same answers in two rounds. Then there was one moment
 * at which all these disks were empty, and since a disk takes one seat in its life, only one cluster gets a majority of them.
 */
export async function firstStart(own: Hello, { peers, pause, waiting }: FirstStartPorts): Promise<Beginning> {
  let last = ''
  let group: GroupRecord | undefined
  for (;;) {
    const decision = decide(own, await askAll(peers, addressesOf(peers, group), own))
    const text = 'waiting' in decision ? decision.waiting : JSON.stringify(decision)
    if ('waiting' in decision) {
      group = decision.group
      if (text !== last) waiting(text)
      await pause()
    } else if ('seat' in decision || text === last) return decision
    last = text
  }
}

function decide(own: Hello, round: Round): Decision {
  const seated = round.answers.flatMap(({ address, group }) => (group ? [{ address, group }] : []))
  const [first] = seated
  if (!first) return decideFounding(own, round)
  const other = seated.find(({ group }) => group.clusterId !== first.group.clusterId)
  if (!other) return decideJoining(own, seated.map(({ group }) => group).reduce(newer), round)
  const clusters = `${first.address} belongs to cluster ${first.group.clusterId}, ${other.address} to ${other.group.clusterId}`
  return { waiting: `${clusters}. This member joins neither. Are the addresses right?` }
}

function decideJoining({ name, address, diskId }: Hello, group: GroupRecord, { answers }: Round): Decision {
  const recorded = group.members.find((member) => member.diskId === diskId)
  if (recorded) return { seat: { id: recorded.id, group } }
  const namesake = group.members.find((member) => member.name === name)
  if (!namesake) return { group, waiting: `Waiting for the leader of cluster ${group.clusterId} to add ${name}.` }
  if (answers.some((answer) => answer.diskId === namesake.diskId))
    return {
      group,
      waiting: `Member ${name} is running at ${namesake.address}. Start this one with another name and a new folder.`,
    }
  const remedy = `To take its place: alonce members replace ${name} --by ${address}`
  return {
    group,
    waiting: `The cluster knows ${name}, and this folder is empty. An emptied member may not vote again. ${remedy}`,
  }
}

function decideFounding(own: Hello, { answers, silent }: Round): Decision {
  const list = own.listed.join(', ')
  const silence = silent.map(({ address, reason }) => `${address} does not answer (${reason}). `).join('')
  if (own.listed.length === 0) return { waiting: `${silence}Waiting for a cluster to join.` }
  if (silent.length > 0) {
    const wait = `Waiting for ${silent.length} more of ${list} to found the cluster; nothing is served before.`
    return { waiting: `${silence}${wait} Is the port right?` }
  }
  const mistake = findMistake(own, answers)
  if (mistake) return { waiting: mistake }
  const founders = answers.toSorted((a, b) => (a.name < b.name ? -1 : 1))
  return founders[0]?.name === own.name ? { founders } : { waiting: `Waiting for ${founders[0]?.name} to found the cluster.` }
}

function findMistake(own: Hello, answers: readonly Hello[]): string | undefined {
  const list = own.listed.join(', ')
  const differing = answers.find(({ listed }) => listed.join(', ') !== list)
  if (differing)
    return `${differing.address} was started with the members [${differing.listed.join(', ')}], this one with [${list}]. Give all the same list.`
  const twin = answers.find((one, i) =>
    answers.slice(0, i).some(({ name, diskId }) => name === one.name || diskId === one.diskId),
  )
  if (twin) return `Two of ${list} answer as ${twin.name}. Each member needs a name and a folder of its own.`
  return answers.some(({ diskId }) => diskId === own.diskId)
    ? undefined
    : `None of ${list} is this member. Add ${own.address} to the list.`
}
