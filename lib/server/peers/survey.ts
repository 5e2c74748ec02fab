import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import type { RequestOptions } from 'node:https'
import { AlonceError } from '../../errors.ts'
import { type FolderIdentity, IDENTITY_FILE, readIdentity } from '../../raft/group/identity-file.ts'
import { addressesOf, type Hello } from '../../raft/group/peers.ts'
import { type GroupRecord, newer } from '../../raft/group/record.ts'
import type { Disk } from '../../raft/log/disk.ts'
import { type Endpoint, endpointAt, get } from '../../stores/raft/endpoint.ts'
import { otherCluster, superseded, twin, WrongFolderError } from '../mistakes.ts'
import { callOnce, HELLO_PATH } from './hello.ts'
import type { Transport } from './transport.ts'

export const identityOn = async (disk: Disk): Promise<FolderIdentity | undefined> =>
  (await disk.list()).includes(IDENTITY_FILE) ? readIdentity(disk) : undefined

/** Who runs at the addresses that were given, that `group` has, and that its members know now. Each under the address that was asked. */
export async function survey(transport: Transport, group: GroupRecord, except?: string): Promise<readonly Hello[]> {
  const asked = new Set([except])
  const look = async (address: string): Promise<readonly Hello[]> => {
    if (asked.has(address)) return []
    asked.add(address)
    const hello = await transport.ask(address).catch(() => undefined)
    if (!hello) return []
    return [{ ...hello, address }, ...(hello.group?.clusterId === group.clusterId ? await lookAround(hello.group) : [])]
  }
  const lookAround = async (known: GroupRecord): Promise<readonly Hello[]> =>
    (await Promise.all(addressesOf(transport, known).map(look))).flat()
  return await lookAround(group)
}

const KNOCK_MS = 5000

/** The status of the answer, on a new connection; `undefined`: there was none. */
export async function knock(endpoint: Endpoint, path: string, options: RequestOptions = {}): Promise<number | undefined> {
  const request = get(endpoint, path, { timeout: KNOCK_MS, ...options })
  request.on('timeout', () => request.destroy(new Error('timed out'))).on('error', () => undefined)
  const [response] = (await once(request, 'response').catch(() => [])) as [IncomingMessage?]
  request.destroy()
  return response?.statusCode
}

/** Whether a server there demands a secret or a certificate. It is sent neither, so its own certificate does not matter. */
export async function isGuarded(address: string): Promise<boolean> {
  const options = { method: 'POST', rejectUnauthorized: false }
  const knocks = [{}, { tls: {} }].map((access) => knock(endpointAt(address, access), HELLO_PATH, options))
  return (await Promise.all(knocks)).some((status) => status === 401 || status === 403)
}

/**
 * Before a folder that has served says a word.
 *
 * @returns the newest record among the members that run
 * @throws AlonceError if it is a copy, or the given members are all of another cluster
 */
export async function checkFolder(
  disk: Disk,
  transport: Transport,
  own: { readonly data: string; readonly address: string },
): Promise<GroupRecord | undefined> {
  const identity = await identityOn(disk)
  if (!identity?.seat) return undefined
  const { name, diskId, seat } = identity
  const { clusterId, members } = seat.group
  const running = await survey(transport, seat.group, own.address)
  const original = running.find((other) => other.diskId === diskId)
  if (original) throw new WrongFolderError(twin(own.data, original))
  for (const other of running) refuseSuccessor(other.address, other, clusterId)
  const records = running.flatMap(({ group }) => (group?.clusterId === clusterId ? [group] : []))
  if (records.length > 0) return records.reduce(newer)
  const foreign = running.find(({ group, address }) => group && addressesOf(transport, undefined).includes(address))
  if (!foreign) return undefined
  // A member that has lost its folder may have founded a cluster of its own. Nobody else would tell it.
  const names = running.filter((other) => other.diskId === foreign.diskId).map(({ address }) => address)
  if (!foreign.group?.restoredFrom && members.some((other) => names.includes(other.address) && other.diskId !== diskId))
    await callOnce(transport.endpointAt(foreign.address), { name, diskId, address: own.address, listed: [], group: seat.group })
  throw new AlonceError('STORE_SCHEMA', otherCluster(foreign, clusterId))
}

/** Members that were taken for lost may come back as a majority. @throws AlonceError if one that is silent has gone on without them */
export async function refuseSuperseded(transport: Transport, { clusterId, members }: GroupRecord): Promise<void> {
  const silent = members.filter(({ id }) => transport.outgoing.get(id)?.answers === false)
  await Promise.all(
    silent.map(async ({ address }) => refuseSuccessor(address, await transport.ask(address).catch(() => undefined), clusterId)),
  )
}

export function refuseSuccessor(address: string, hello: Hello | undefined, clusterId: string): void {
  if (hello?.group?.restoredFrom === clusterId) throw new WrongFolderError(superseded(address))
}
