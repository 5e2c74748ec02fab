import { hostname } from 'node:os'
import { nodeDisk } from '../raft/log/disk.ts'
import { lockFolder } from '../raft/log/folder.ts'
import { type MemberOptions, openMember } from '../raft/node/member.ts'
import type { RaftNode } from '../raft/node/node.ts'
import { systemLoop, systemRuntime } from '../runtime.ts'
import { folderError } from './mistakes.ts'

export interface OpenFolder {
  readonly node: RaftNode
  close(): Promise<void>
}

type Own = Pick<MemberOptions, 'name' | 'address' | 'machine' | 'founding' | 'observer'>

/** The engine on a real folder, with real clocks. @throws AlonceError */
export async function openFolder(data: string, options: Own): Promise<OpenFolder> {
  let lock: Awaited<ReturnType<typeof lockFolder>> | undefined
  try {
    const disk = await nodeDisk(data)
    lock = await lockFolder(data)
    const { clock, random } = systemRuntime
    // A member that is alone has nobody to send to.
    const network = { send: () => undefined }
    const node = await openMember({ ...options, defaultName: hostname(), disk, network, loop: systemLoop, clock, random })
    return { node, close: () => node.stop().finally(() => lock?.release()) }
  } catch (error) {
    await lock?.release()
    throw folderError(data, error)
  }
}
