import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { AlonceError, isAlonceError } from '../../errors.ts'
import type { ServerStatus } from '../../server/status.ts'
import { type Endpoint, endpointAt, get, refusalOf } from '../../stores/raft/endpoint.ts'
import { runsAlone } from '../../stores/raft/known-cluster.ts'
import { UsageError } from '../host.ts'
import { whyUnanswered } from '../unanswered.ts'

const SILENCE_MS = 10_000
const REFUSAL_MS = 3000
/** A balancer that chooses by chance hides one of two servers once in 256 times. */
const LOOKS = 8
const BAD_CERTIFICATE = /CERT|SIGNATURE/

export async function fetched(
  endpoint: Endpoint,
  path: string,
  options: { method?: string; signal?: AbortSignal } = {},
): Promise<IncomingMessage> {
  const request = get(endpoint, path, { ...options, timeout: SILENCE_MS }).on('error', () => undefined)
  request.on('timeout', () => request.destroy(new Error('Timed out')))
  const [response] = (await once(request, 'response').catch((cause) => {
    throw new AlonceError('STORE_UNAVAILABLE', `${whyUnanswered(cause, endpoint.name)} ${remedyFor(cause, endpoint)}`, { cause })
  })) as [IncomingMessage]
  if (response.statusCode === 200) return response
  const { status, detail = '' } = ((await json(response).catch(() => undefined)) ?? {}) as { status?: string; detail?: string }
  if (status === 'invalid') throw new UsageError(detail)
  if (status === 'uncertain') throw new AlonceError('OUTCOME_UNCERTAIN', detail)
  throw status === 'unavailable' ? new AlonceError('STORE_UNAVAILABLE', detail) : refusalOf(endpoint, response)
}

function remedyFor({ code = '' }: NodeJS.ErrnoException, { tls }: Endpoint): string {
  if (code === 'ECONNRESET' && !tls) return 'It may have stopped. If it uses TLS, write rafts://.'
  if (code === 'EPROTO') return 'If it does not use TLS, write raft://.'
  if (BAD_CERTIFICATE.test(code))
    return 'Its certificate must be valid, name this host, and be of the authority in the URL: ?ca=ca.pem'
  return 'Is alonce serve running there?'
}

export interface Found {
  readonly endpoint: Endpoint
  readonly status: ServerStatus
}

async function statusAt(endpoint: Endpoint, signal: AbortSignal): Promise<Found> {
  const response = await fetched(endpoint, '/v1/status', { signal })
  const status = (await json(response).catch((cause) => {
    if (response.complete) return undefined
    throw new AlonceError('STORE_UNAVAILABLE', `The answer of ${endpoint.name} broke off. Try again.`, { cause })
  })) as ServerStatus | undefined
  if (status?.clusterId === undefined) throw refusalOf(endpoint, response)
  return { endpoint, status }
}

/** The leader, if it is among them: it knows most. Otherwise the first that answers. Last comes one that clients would refuse. */
export async function bestOf(endpoints: readonly Endpoint[]): Promise<Found> {
  const enough = new AbortController()
  const fits = ({ status }: Found): boolean => endpoints.length === 1 || status.members.length > 1 || status.isRestored
  const ask = async (endpoint: Endpoint): Promise<Found> => {
    const found = await statusAt(endpoint, enough.signal)
    if (fits(found) && leads(found)) enough.abort()
    return found
  }
  const asked = await Promise.allSettled(endpoints.map(ask))
  const answers = asked.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []))
  const best = answers.filter(fits).find(leads) ?? answers.find(fits)
  if (best) return best
  const [lone] = answers
  if (lone) return { ...lone, status: { ...lone.status, problem: lone.status.problem ?? runsAlone(lone.endpoint.name) } }
  // What a server has said tells more than a connection that has failed.
  const errors = asked.map((answer) => (answer as PromiseRejectedResult).reason as Error)
  throw errors.find(({ cause }) => !cause) ?? errors[0]
}

/** What `found` can't see: a member that clients can't use, and that serves nobody when it leads; a stranger; or a cut between two others. */
export async function refusalAmong(endpoints: readonly Endpoint[], found: Found): Promise<string | undefined> {
  const heard = found.status.members.filter(({ silence }) => silence === undefined)
  const leaders = heard
    .filter((member) => member.leads && !leads(found))
    .map(({ address }) => endpointAt(address, found.endpoint))
  const refusalAt = (endpoint: Endpoint): Promise<string | undefined> =>
    statusAt(endpoint, AbortSignal.timeout(REFUSAL_MS)).then(
      ({ status: { name, members, clusterId } }) => {
        if (clusterId !== found.status.clusterId)
          return `${endpoint.name} and ${found.endpoint.name} are of two clusters, which would grant the same locks. Empty no folder before you know which has your records: ask alonce status of each by itself.`
        const cut = members.find(({ id, silence }) => silence !== undefined && heard.some((member) => member.id === id))
        if (!cut) return undefined
        return `${name} does not reach ${cut.name} at ${cut.address}, so the next election may fail. If that lasts, check the firewall between them.`
      },
      (error) => {
        if (isAlonceError(error, 'STORE_DENIED') || BAD_CERTIFICATE.test(error.cause?.code)) return error.message
        if (!error.cause || !heard.some(({ address }) => address === endpoint.address)) return undefined
        return `${endpoint.name} answers its cluster, but gave this machine no status. Check that this machine reaches it, and that it reaches the other members.`
      },
    )
  const others = [...endpoints, ...leaders].filter((endpoint) => endpoint !== found.endpoint)
  return (await Promise.all([...others.map(refusalAt), replicaBeside(found)])).find((refusal) => refusal !== undefined)
}

/** A balancer or a name may lead to replicas that each run alone. Clients can't tell, for each keeps its connection. */
async function replicaBeside({ endpoint, status: { members, clusterId } }: Found): Promise<string | undefined> {
  if (members.length > 1) return undefined
  const looks = Array.from({ length: LOOKS }, () => statusAt(endpoint, AbortSignal.timeout(REFUSAL_MS)).catch(() => undefined))
  if ((await Promise.all(looks)).every((other) => !other || other.status.clusterId === clusterId)) return undefined
  return `${endpoint.name} leads to several servers that are no cluster, and would grant the same locks. Run one, or start them as one cluster with --members.`
}

export const leads = ({ status }: Found): boolean => status.role === 'leader' && status.status !== 'no-leader'

/** The same, also among the members that they name. */
export async function leaderOf(endpoints: readonly Endpoint[]): Promise<Found> {
  const found = await bestOf(endpoints)
  const leader = found.status.members.find((member) => member.leads)
  if (!leader || leads(found)) return found
  const named = await bestOf([endpointAt(leader.address, found.endpoint)]).catch(() => found)
  return named.status.clusterId === found.status.clusterId ? named : found
}
