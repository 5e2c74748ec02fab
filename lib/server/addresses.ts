import { hostname } from 'node:os'
import { addressText } from '../stores/raft/endpoint.ts'
import type { ServerSettings } from './options.ts'

export interface Addresses {
  /** Where this machine reaches the server. */
  readonly local: string
  /** What other members and clients are told. */
  readonly told: string
}

const LOOPBACK_OF: { readonly [wildcard: string]: string } = { '0.0.0.0': '127.0.0.1', '::': '::1' }

/** One line serves all members: each finds itself in `members` by its name, as `b:7420` or `b.example.com:7420`. */
export function addressesAt(
  { listen: { host }, address, name = hostname(), members, tls }: ServerSettings,
  port: number,
): Addresses {
  const loopback = LOOPBACK_OF[host]
  const listed = members.find(
    (member) => member === `${name}:${port}` || (member.startsWith(`${name}.`) && member.endsWith(`:${port}`)),
  )
  const told = address ?? listed ?? addressText({ host: loopback ? hostname() : host, port })
  // A certificate names the address that others use.
  return { local: tls ? told : addressText({ host: loopback ?? host, port }), told }
}
