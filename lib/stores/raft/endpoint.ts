import { readFileSync } from 'node:fs'
import { type ClientRequest, type IncomingMessage, type RequestOptions, request } from 'node:http'
import { readable } from '../../check.ts'
import { AlonceError, configInvalid } from '../../errors.ts'
import type { RaftAddress } from '../address.ts'
import { lookup } from '../lookup.ts'

const DEFAULT_PORT = 7420

export interface HostAndPort {
  readonly host: string
  readonly port: number
}

/** How to be let in. */
export interface Access {
  readonly secret?: string | undefined
  /** As PEM. Only members have a certificate of their own. */
  readonly tls?: { readonly ca?: string | undefined; readonly cert?: string; readonly key?: string } | undefined
}

export interface Endpoint extends HostAndPort, Access {
  readonly address: string
  /** For messages: `raft://a:7420`. */
  readonly name: string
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

const MAX_ADDRESSES = 15

/** Each with its port, and once. */
export function addressList(option: string, list: readonly string[]): readonly string[] {
  if (!Array.isArray(list) || list.length === 0 || list.length > MAX_ADDRESSES)
    throw configInvalid(option, `must be a list of 1 to ${MAX_ADDRESSES} addresses, such as a:7420.`)
  return [...new Set(list.map((text) => addressText(hostAndPort(option, text))))]
}

export function endpointAt(address: string, { secret, tls }: Access): Endpoint {
  return { ...hostAndPort('servers', address), address, name: `${tls ? 'rafts' : 'raft'}://${address}`, secret, tls }
}

/** @throws AlonceError `CONFIG_INVALID` */
export function endpointsOf(servers: readonly string[], access: Access): readonly [Endpoint, ...Endpoint[]] {
  secretOption('secret', access.secret)
  const addresses = addressList('servers', servers)
  // Node.js would take the secret to port 80.
  if (addresses.some((address) => address.endsWith(':0')))
    throw configInvalid('servers', 'has the port 0. Give the one that the server has taken: node.address.')
  return addresses.map((address) => endpointAt(address, access)) as [Endpoint]
}

export function accessOf({ secret, isSecure, caFile }: RaftAddress): Access {
  const ca = caFile === undefined ? undefined : readable(() => readFileSync(caFile, 'utf8'))
  if (caFile !== undefined && !ca) throw configInvalid('url', `names the authority ${caFile}, which can't be read.`)
  return { secret, tls: isSecure ? { ca } : undefined }
}

export const endpointsAt = (url: RaftAddress): readonly [Endpoint, ...Endpoint[]] => endpointsOf(url.servers, accessOf(url))

/** A request without a body, on a connection of its own. */
export function get({ host, port, secret, tls }: Endpoint, path: string, more: RequestOptions = {}): ClientRequest {
  const headers = { ...more.headers, ...(secret !== undefined && { authorization: `Bearer ${secret}` }) }
  const send = tls ? process.getBuiltinModule('node:https').request : request
  return send({ ...more, ...tls, host, port, path, headers, agent: false, lookup }).end()
}

/** Why the request was not served. An `AlonceError` if another try can't help. */
export function refusalOf({ name }: Endpoint, { statusCode = 0, headers }: IncomingMessage): Error {
  if (statusCode === 401)
    return new AlonceError(
      'STORE_DENIED',
      `${name} demands a secret, and ours is missing or wrong. It is the password in the URL. Backups and changes of members take the members’ secret.`,
    )
  if (statusCode === 403)
    return new AlonceError('STORE_DENIED', `${name} has no secret, so it serves only those who call it localhost or 127.0.0.1.`)
  if (statusCode === 426)
    return new AlonceError('STORE_SCHEMA', `${name} speaks another version of the protocol. Use one release of Alonce for both.`)
  // Node.js itself answers so, without a body, to a request that has broken off.
  const isCut = statusCode === 400 && headers['content-type'] === undefined
  if (isCut || statusCode >= 500 || statusCode === 408 || statusCode === 429)
    return Object.assign(new Error(`${name} has answered ${statusCode}`), { code: `HTTP_${statusCode}` })
  return new AlonceError('STORE_NOT_FOUND', `${name} is no server of Alonce (HTTP ${statusCode}). Is the port right?`)
}
