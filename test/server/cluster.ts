import { expect } from 'vitest'
import { withIdempotency } from '../../lib/index.ts'
import type { ServerStatus } from '../../lib/server/status.ts'
import type { Store } from '../../lib/stores/store.ts'
import { freePort } from '../../scripts/dynamodb-local.ts'
import type { Running } from '../cli/command-line.ts'
import { newFolder, patientStore, started } from './running.ts'

export interface Member {
  readonly name: string
  readonly address: string
  readonly data: string
  readonly flags: readonly string[]
  readonly env?: NodeJS.ProcessEnv
  readonly running: Running
}

export const newAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`

export const pay = (store: Store, receipt: string, key = 'p1'): Promise<string> =>
  withIdempotency({ store, operation: 'charge', key }, async () => receipt)

/** Starts a member as a process, or starts it again. Its election timeout is for a busy machine. */
export async function member({ name = '', data = newFolder(), flags = [], ...given }: Partial<Member>): Promise<Member> {
  const address = given.address ?? (await newAddress())
  const args = ['serve', '--name', name, '--listen', address, '--data', data, ...flags]
  return { name, address, data, flags, running: await started(args, { ALONCE_ELECTION_TIMEOUT_MS: '600', ...given.env }) }
}

export type Three = readonly [Member, Member, Member]

/** The same line on each, but for name, port and folder. */
export async function three(more: readonly string[] = [], folders: readonly Pick<Member, 'data' | 'env'>[] = []) {
  const addresses = [await newAddress(), await newAddress(), await newAddress()]
  const flags = ['--members', addresses.join(), ...more]
  const members = await Promise.all(
    addresses.map((address, i) => member({ ...folders[i], name: 'abc'.charAt(i), address, flags })),
  )
  for (const { running } of members) await running.prints(/ leads\./)
  return { members: members as unknown as Three, store: patientStore(addresses.join()), url: `raft://${addresses.join()}` }
}

export const statusOf = async ({ address }: Member): Promise<ServerStatus> =>
  (await fetch(`http://${address}/v1/status`)).json() as Promise<ServerStatus>

export async function leaderFirst(members: Three): Promise<Three> {
  let leader: string | undefined
  await expect.poll(async () => (leader = (await statusOf(members[0])).leader)).toBeDefined()
  return members.toSorted((a, b) => Number(b.name === leader) - Number(a.name === leader)) as unknown as Three
}

export const votersAt = async (asked: Member): Promise<string> =>
  (await statusOf(asked)).members
    .map(({ name, voter }) => (voter ? name : `(${name})`))
    .sort()
    .join(' ')
