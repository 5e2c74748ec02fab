import { type ClientRequest, type IncomingMessage, type RequestOptions, request } from 'node:http'
import { AlonceError, configInvalid } from '../../errors.ts'

const DEFAULT_PORT = 7420

export interface HostAndPort {
  readonly host: string
  readonly port: number
}

/** Where a server is, and how to be let in. */
export interface Endpoint extends HostAndPort {
  /** For messages: `raft://a:7420`. */
  readonly name: string
  readonly secret: string | undefined
}

/** `a`, `a:7420`, `[::1]:7420`. @throws AlonceError `CONFIG_INVALID`, without the text: it may be a URL with a secret */
export function hostAndPort(option: string, text: string): HostAndPort {
  const parts = typeof text === 'string' ? /^(?:\[([\da-f:.]+)\]|(?!\d+$)([\w.-]{1,253}))(?::(\d{1,5}))?$/i.exec(text) : null
  const [, inBrackets, host = inBrackets, port = DEFAULT_PORT] = parts ?? []
  if (host !== undefined && Number(port) <= 65_535) return { host, port: Number(port) }
  throw configInvalid(option, 'must name a host and a port, such as 127.0.0.1:7420 or [::1]:7420.')
}

export const addressText = ({ host, port }: HostAndPort): string => `${host.includes(':') ? `[${host}]` : host}:${port}`

export function secretOption(option: string, secret: string | undefined): string | undefined {
  if (secret === undefined || (typeof secret === 'string' && /^[!-~]{16,256}$/.test(secret))) return secret
  throw configInvalid(option, 'must have 16 to 256 characters of ASCII, and no spaces. Make one with: openssl rand -hex 32')
}

/** @throws AlonceError `CONFIG_INVALID` */
export function endpointOf(servers: readonly string[], secret: string | undefined): Endpoint {
  if (!Array.isArray(servers) || servers.length === 0) throw configInvalid('servers', "must be a list: ['127.0.0.1:7420'].")
  if (servers.length > 1)
    throw configInvalid('servers', 'must name one server. In this release each runs alone: two would both grant the same lock.')
  const server = hostAndPort('servers', servers[0])
  return { ...server, name: `raft://${addressText(server)}`, secret: secretOption('secret', secret) }
}

/** A `GET` on a connection of its own. */
export function get({ host, port, secret }: Endpoint, path: string, more: RequestOptions = {}): ClientRequest {
  const headers = { ...more.headers, ...(secret !== undefined && { authorization: `Bearer ${secret}` }) }
  return request({ ...more, host, port, path, headers, agent: false }).end()
}

/** Why the request was not served. An `AlonceError` if another try can't help. */
export function refusalOf({ name }: Endpoint, { statusCode = 0 }: IncomingMessage): Error {
  if (statusCode === 401)
    return new AlonceError('STORE_DENIED', `${name} demands a secret, and ours is missing or wrong: raft://:SECRET@host:7420.`)
  if (statusCode === 403)
    return new AlonceError('STORE_DENIED', `${name} has no secret, so it serves only those who call it localhost or 127.0.0.1.`)
  if (statusCode === 426)
    return new AlonceError('STORE_SCHEMA', `${name} speaks another version of the protocol. Use one release of Alonce for both.`)
  if (statusCode >= 500 || statusCode === 408 || statusCode === 429)
    return Object.assign(new Error(`${name} has answered ${statusCode}`), { code: `HTTP_${statusCode}` })
  return new AlonceError('STORE_NOT_FOUND', `${name} is no server of Alonce (HTTP ${statusCode}). Is the port right?`)
}
