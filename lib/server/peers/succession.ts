import { checkServerIdentity } from 'node:tls'
import { type MemberId, NONE } from '../../raft/core/entry.ts'
import type { RaftNode } from '../../raft/node/node.ts'
import { sleep, systemClock, type Timer } from '../../runtime.ts'
import { knock } from './survey.ts'
import type { Transport } from './transport.ts'

/** Longer than a pre-vote takes in one data centre. */
const TURN_MS = 15
const TURNS = 8
const TIE_LOOKS = 16
const HAND_OVER_STEPS = 100
const MIN_CERTIFICATE_MS = 3_600_000

/**
 * The leader's process has ended, so nobody has to wait for a timeout. The survivors stand in turns, or they would split the vote; the
 * first may have the shorter log. A false alarm does no harm: the others refuse the pre-vote.
 */
export async function succeed(node: RaftNode, ended: MemberId, timer: Timer): Promise<void> {
  const { term, lead, configuration } = node.status()
  if (lead !== ended) return
  const survivors = configuration.voters.filter((id) => id !== ended)
  for (let turn = 0; turn < TURNS && node.status().term === term; turn++) {
    node.forgetLeader({ stand: survivors[turn % survivors.length] === node.id })
    await sleep(timer, TURN_MS)
  }
  if (survivors[0] === node.id) await breakTie(node, term + 1, timer)
}

/** On busy machines the turns overlap, and the vote of `term` is split. Then one survivor alone stands once more. */
async function breakTie(node: RaftNode, term: number, timer: Timer): Promise<void> {
  let wasCandidate = false
  for (let look = 0; look < TIE_LOOKS; look++) {
    const now = node.status()
    if (now.lead !== NONE || now.term > term) return
    if (wasCandidate && now.role === 'candidate') return node.forgetLeader({ stand: true })
    wasCandidate = now.role === 'candidate'
    await sleep(timer, TURNS * TURN_MS)
  }
}

/** Before a stop. Resolves when another member leads, or none can. */
export async function handOver(node: RaftNode, timer: Timer): Promise<void> {
  const { lead, configuration } = node.status()
  if (lead !== node.id || configuration.voters.length === 1 || node.failure) return
  for (let step = 0; step < HAND_OVER_STEPS && [node.id, NONE].includes(node.status().lead); step++) {
    node.handOver()
    await sleep(timer, TURN_MS)
  }
}

/**
 * For a member that clients can't connect to any more. Each `turn` tries another voter: one may be too slow to take over. Where all
 * certificates end together, it leads on for the clients that are connected.
 */
export async function handOverToReachable(node: RaftNode, transport: Transport, turn: number): Promise<void> {
  const { role, term, configuration } = node.status()
  const others = node.group.members.filter(
    ({ id }) => id !== node.id && configuration.voters.includes(id) && transport.outgoing.get(id)?.answers,
  )
  const next = others[turn % others.length]
  if (role !== 'leader' || !next) return
  const status = await knock(transport.endpointAt(next.address), '/health/ready', { checkServerIdentity: checkLasting })
  if (status === 200 && node.status().term === term) node.transferLeadership(next.id)
}

const checkLasting: typeof checkServerIdentity = (host, certificate) =>
  Date.parse(certificate.valid_to) - systemClock.wall() < MIN_CERTIFICATE_MS
    ? new Error('It ends soon')
    : checkServerIdentity(host, certificate)
