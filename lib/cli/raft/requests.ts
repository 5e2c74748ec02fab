import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { AlonceError, isAlonceError } from '../../errors.ts'
import type { ServerStatus } from '../../server/status.ts'
import { type Endpoint, get, refusalOf } from '../../stores/raft/endpoint.ts'
import { whyUnanswered } from '../unanswered.ts'

const SILENCE_MS = 10_000

export const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(bytes < 1e7 ? 1 : 0)} MB`

export async function fetched(endpoint: Endpoint, path: string): Promise<IncomingMessage> {
  const request = get(endpoint, path, { timeout: SILENCE_MS }).on('error', () => undefined)
  request.on('timeout', () => request.destroy(new Error('Timed out')))
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    if (response.statusCode === 200) return response
    request.destroy()
    throw refusalOf(endpoint, response)
  } catch (cause) {
    if (isAlonceError(cause)) throw cause
    throw new AlonceError('STORE_UNAVAILABLE', `${whyUnanswered(cause, endpoint.name)} Is alonce serve running there?`, { cause })
  }
}

export async function statusAt(endpoint: Endpoint): Promise<ServerStatus> {
  const response = await fetched(endpoint, '/v1/status')
  const found = (await json(response).catch(() => undefined)) as ServerStatus | undefined
  if (found?.clusterId === undefined) throw refusalOf(endpoint, response)
  return found
}
