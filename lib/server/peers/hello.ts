import { once } from 'node:events'
import type { IncomingMessage, OutgoingHttpHeaders } from 'node:http'
import type { Hello } from '../../raft/group/peers.ts'
import { type Endpoint, get, hostAndPort } from '../../stores/raft/endpoint.ts'
import { HELLO_HEADER, helloIn, helloText } from '../../stores/raft/protocol.ts'

export const PEER_PROTOCOL = 'alonce-peer/2'
export const PEER_PATH = '/v1/peer'
export const HELLO_PATH = '/v1/peer/hello'
/** The member for which the sender takes the receiver. */
export const TO_HEADER = 'alonce-to'

const SILENCE_MS = 1500

/** Hellos travel as headers, which have a limit of size. `alonce-from` is for the logs of proxies. */
export const headersOf = (own: Hello): OutgoingHttpHeaders => ({ [HELLO_HEADER]: helloText(own), 'alonce-from': own.name })

export function peerHelloIn(message: IncomingMessage): Hello | undefined {
  const hello = helloIn(message) as Hello | undefined
  if (!hello) return undefined
  const { name, diskId, address, listed, group } = hello
  hostAndPort('address', address)
  const isWhole = typeof name === 'string' && typeof diskId === 'string' && Array.isArray(listed)
  return isWhole && (!group || Array.isArray(group.members)) ? hello : undefined
}

/** Without `own` it only looks: the other side learns nothing of this process. Rejects with the reason in plain words. */
export async function askHello(endpoint: Endpoint, own?: Hello): Promise<Hello> {
  const request = get(endpoint, HELLO_PATH, { method: 'POST', timeout: SILENCE_MS, headers: own ? headersOf(own) : {} })
  request.on('timeout', () => request.destroy(new Error('timed out'))).on('error', () => undefined)
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    const hello = peerHelloIn(response.resume())
    if (hello) return hello
    throw refusal(response)
  } catch (error) {
    throw new Error(reasonOf(error))
  }
}

/** Calls as a member does, but for no disk, so the call is refused. Never rejects. */
export async function callOnce(endpoint: Endpoint, own: Hello): Promise<void> {
  const headers = { connection: 'upgrade', upgrade: PEER_PROTOCOL, ...headersOf(own) }
  const request = get(endpoint, PEER_PATH, { timeout: SILENCE_MS, headers })
  request.on('timeout', () => request.destroy()).on('error', () => undefined)
  request.on('response', () => request.destroy())
  await new Promise((resolve) => request.on('close', resolve))
}

const REASONS: { readonly [code: string]: string } = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset; does it use TLS?',
  EPROTO: 'it does not use TLS',
  ENOTFOUND: 'unknown host',
  EAI_AGAIN: 'unknown host',
  401: 'it has another secret',
  403: 'it does not accept this member’s certificate or host name',
  409: 'another member, or an empty folder, is at its address',
  426: 'it runs a release with another protocol',
  503: 'it is starting, or its folder is empty',
}

export const refusal = ({ statusCode = 0 }: IncomingMessage): Error =>
  new Error(REASONS[statusCode] ?? 'it is no server of Alonce')

export function reasonOf(error: unknown): string {
  const { code = '', message } = error as NodeJS.ErrnoException
  return REASONS[code] ?? message
}
