import { hostname } from 'node:os'
import { claimFolder } from '../raft/group/folder.ts'
import { randomId } from '../raft/group/record.ts'
import { nodeDisk } from '../raft/log/disk.ts'
import { lockFolder } from '../raft/log/folder.ts'
import { type MemberNode, type MemberOptions, openMember } from '../raft/node/member.ts'
import { nodeSettings } from '../raft/node/options.ts'
import { systemLoop, systemRuntime } from '../runtime.ts'
import { folderError } from './mistakes.ts'
import type { ServerSettings } from './options.ts'
import { checkFolder } from './peers/survey.ts'
import type { Transport } from './peers/transport.ts'

export interface OpenFolder {
  readonly node: MemberNode
  close(): Promise<void>
}

type Own = Pick<MemberOptions, 'address' | 'machine' | 'founding' | 'observer' | 'onWaiting' | 'signal'>

/** Real time, and nobody to talk to. */
export const OFFLINE: Pick<MemberOptions, 'loop' | 'clock' | 'random' | 'network'> = {
  loop: systemLoop,
  clock: systemRuntime.clock,
  random: systemRuntime.random,
  network: { send: () => undefined },
}

/** The engine on a real folder. @throws AlonceError */
export async function openFolder(
  { data, name, electionTimeoutMs }: ServerSettings,
  options: Own,
  transport?: Transport,
): Promise<OpenFolder> {
  let lock: Awaited<ReturnType<typeof lockFolder>> | undefined
  try {
    const disk = await nodeDisk(data)
    lock = await lockFolder(data)
    const heardOf = transport && (await checkFolder(disk, transport, { data, address: options.address }))
    const raft = { electionTicks: Math.ceil(electionTimeoutMs / nodeSettings({}).tickMs) }
    const ports = { ...OFFLINE, disk, ...(transport && { network: transport, peers: transport }) }
    const node = await openMember({ ...options, ...ports, name, defaultName: hostname(), raft, heardOf })
    return { node, close: () => node.stop().finally(() => lock?.release()) }
  } catch (error) {
    await lock?.release()
    throw folderError(data, error)
  }
}

/** For a restore, before it reads its backup. If that fails, a server on the folder would begin without records. @throws AlonceError */
export async function reserveFolder({ data, name }: ServerSettings): Promise<void> {
  try {
    const disk = await nodeDisk(data)
    const lock = await lockFolder(data)
    const fresh = { name: name ?? hostname(), diskId: randomId(OFFLINE.random), isRestored: true }
    await claimFolder(disk, { name, fresh }).finally(() => lock.release())
  } catch (error) {
    throw folderError(data, error)
  }
}
