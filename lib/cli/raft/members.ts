import { AlonceError, isAlonceError } from '../../errors.ts'
import { sleep, systemRuntime } from '../../runtime.ts'
import type { MemberStatus } from '../../server/mistakes.ts'
import { type Endpoint, endpointAt, endpointsAt } from '../../stores/raft/endpoint.ts'
import { columns } from '../format.ts'
import { STATUS, UsageError } from '../host.ts'
import type { Session } from '../session.ts'
import { type Found, fetched, leaderOf, leads } from './requests.ts'

export function membersText(session: Session, members: readonly MemberStatus[]): string {
  const head = ['MEMBER', 'ADDRESS', 'ROLE', 'LAG', ''].map((text) => ({ text, color: 'dim' as const }))
  const rows = members.map(({ name, address, leads, voter, lag, silence }) =>
    [name, address, leads ? 'leader' : voter ? 'voter' : 'learner', String(lag ?? ''), silence ? `has ${silence}` : ''].map(
      (text) => ({ text }),
    ),
  )
  return columns([head, ...rows], session.terminal)
}

export async function listMembers(session: Session): Promise<number> {
  const { members } = (await leaderOf(endpointsAt(session.serverAddress()))).status
  session.print({ members }, membersText(session, members))
  return STATUS.done
}

export interface ChangeOptions {
  /** Without it the member is removed. */
  readonly by?: string | undefined
  readonly yes?: boolean | undefined
}

const POLL_MS = 250
const TRIES = 40
/** Ten minutes. */
const MAX_POLLS = 2400

/** `alonce members remove | replace`: ends when the member has left the cluster. */
export async function changeMember(session: Session, name: string, { by, yes }: ChangeOptions): Promise<number> {
  const given = endpointsAt(session.serverAddress())
  if (
    !(yes || (await session.confirm(`${by ? `Replace ${name} by ${by}` : `Remove ${name}`}? Its folder can never serve again.`)))
  )
    return STATUS.failed
  const { endpoint, status } = await request(
    given,
    new URLSearchParams(by === undefined ? { remove: name } : { replace: name, by }),
  )
  if (by && !session.json)
    session.note(`${by} is receiving the records. It takes the place of ${name} when it has them, also if you stop this command.`)
  const leaving = status.members.find((member) => member.name === name)?.id
  const everybody = [
    ...given,
    ...[...status.members.map(({ address }) => address), ...(by ? [by] : [])].map((address) => endpointAt(address, endpoint)),
  ]
  for (let polls = 0; polls < MAX_POLLS; polls++) {
    await sleep(systemRuntime.timer, POLL_MS)
    const found = await leaderOf(everybody).catch(() => undefined)
    // A member that replays its log tells the members of long ago.
    if (!found || !leads(found) || found.status.clusterId !== status.clusterId) continue
    const { members } = found.status
    if (members.some(({ id }) => id === leaving)) continue
    session.print({ members }, membersText(session, members))
    return STATUS.done
  }
  throw new AlonceError(
    'OUTCOME_UNCERTAIN',
    'The change has begun, and has not ended in ten minutes. Look at it with: alonce members',
  )
}

/** Tries again while an election or another change is under way. @returns the leader, and its status before the change */
async function request(given: readonly Endpoint[], change: URLSearchParams): Promise<Found> {
  for (let tries = 1; ; tries++) {
    const found = await leaderOf(given)
    try {
      if (found.status.status === 'no-leader') throw new AlonceError('STORE_UNAVAILABLE', found.status.problem ?? '')
      ;(await fetched(found.endpoint, `/v1/members?${change}`, { method: 'POST' })).resume()
      return found
    } catch (error) {
      const isPassing =
        error instanceof UsageError
          ? error.message.endsWith('Try again.')
          : isAlonceError(error, 'STORE_UNAVAILABLE') && !error.cause
      if (!isPassing || tries === TRIES) throw error
      await sleep(systemRuntime.timer, POLL_MS)
    }
  }
}
