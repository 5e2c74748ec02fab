import { timingSafeEqual } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import type { TLSSocket } from 'node:tls'
import { sha256 } from '../../runtime.ts'
import { isLoopback, type ServerSettings } from '../options.ts'
import { Problem } from './problem.ts'

export type Audience = 'anybody' | 'clients' | 'operators' | 'members'

/** Node 22.18 calls a resumed session authorized, though it began without a certificate. */
const isCertified = (socket: TLSSocket): boolean => socket.authorized && socket.getPeerX509Certificate() !== undefined

/** @throws Problem unless the request comes from one of `audience` */
export function admit({ headers, socket }: IncomingMessage, audience: Audience, settings: ServerSettings): void {
  const { secret, insecure } = settings
  if (audience === 'members' && settings.tls && !isCertified(socket as TLSSocket))
    throw new Problem('forbidden', 'A member needs a certificate of the cluster’s authority.')
  if (secret === undefined) {
    // Any web page can make its visitor's browser post to loopback, or point a name of its own there.
    const host = (headers.host ?? 'localhost')
      .replace(/:\d+$/, '')
      .replace(/^\[(.*)\]$/, '$1')
      .toLowerCase()
    if (headers.origin !== undefined || !(insecure || isLoopback(host))) throw new Problem('forbidden')
  }
  if (!hasSecret(headers, audience, settings)) throw new Problem('unauthorized')
}

/** True also where none is needed. */
export function hasSecret(headers: IncomingHttpHeaders, audience: Audience, settings: ServerSettings): boolean {
  const { secret, clientSecret = '' } = settings
  if (secret === undefined || audience === 'anybody') return true
  const [, given] = /^Bearer +(\S+)$/i.exec(headers.authorization ?? '') ?? []
  const accepted = audience === 'clients' ? [secret, clientSecret] : [secret]
  return given !== undefined && accepted.some((known) => isSame(known, given))
}

const isSame = (a: string, b: string): boolean => timingSafeEqual(Buffer.from(sha256(a)), Buffer.from(sha256(b)))
