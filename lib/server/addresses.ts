import { isIP } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import { addressText, hostAndPort } from '../stores/raft/endpoint.ts'
import { isLoopback, type ServerSettings } from './options.ts'

export interface Addresses {
  /** Where this machine reaches the server. */
  readonly local: string
  /** What other members and clients are told. */
  readonly told: string
}

const LOOPBACK_OF: { readonly [wildcard: string]: string } = { '0.0.0.0': '127.0.0.1', '::': '::1' }

/** One line serves all members: each finds itself in `members` by its name, as `b:7420` or `b.example.com:7420`, or by its IP address. */
export function addressesAt(
  { listen: { host }, address, name = hostname(), members, tls }: ServerSettings,
  port: number,
): Addresses {
  const loopback = LOOPBACK_OF[host]
  const listed = entryOf(members, port, [
    (other) => other === name || other.startsWith(`${name}.`),
    (other) => name.startsWith(`${other}.`),
    (other) => loopback !== undefined && isOwnAddress(other, members),
  ])
  const told = address ?? listed ?? addressText({ host: loopback ? hostname() : host, port })
  // A certificate names the address that others use.
  return { local: tls ? told : addressText({ host: loopback ?? host, port }), told }
}

const hostOf = (member: string): string => hostAndPort('members', member).host

/** By the first rule that finds one. */
const entryOf = (members: readonly string[], port: number, rules: readonly ((host: string) => boolean)[]): string | undefined =>
  rules.flatMap((fits) => members.filter((member) => member.endsWith(`:${port}`) && fits(hostOf(member))))[0]

function isOwnAddress(host: string, members: readonly string[]): boolean {
  // Other machines must not be told of loopback.
  if (isLoopback(host)) return members.every((member) => hostOf(member) === host)
  return isIP(host) !== 0 && Object.values(networkInterfaces()).some((own) => own?.some(({ address }) => address === host))
}
