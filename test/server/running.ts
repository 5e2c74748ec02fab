import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, onTestFinished } from 'vitest'
import { type EmbeddedNode, type RaftNodeOptions, type RaftStore, raftStore, startRaftNode } from '../../lib/server/index.ts'
import { type Ended, PROGRAM, Running } from '../cli/command-line.ts'

const root = mkdtempSync(join(tmpdir(), 'alonce-server-'))
afterAll(() => rmSync(root, { recursive: true, force: true }))

export const SECRET = 'a-secret-of-the-tests'
export const newFolder = (): string => mkdtempSync(join(root, 'data-'))

/** The machine may be busy. */
export const patientStore = (address: string, secret?: string): RaftStore =>
  raftStore({ servers: address.split(','), secret, requestTimeoutMs: 30_000, totalTimeoutMs: 120_000 })

/** A server in this process, until the test ends. */
export async function embedded(options: RaftNodeOptions = {}): Promise<EmbeddedNode> {
  const node = await startRaftNode({
    data: newFolder(),
    listen: '127.0.0.1:0',
    worker: false,
    onEvent: () => undefined,
    ...options,
  })
  onTestFinished(() => node.stop())
  return { ...node, store: patientStore(node.address, options.secret) }
}

const BARE_ENV = {
  PATH: `${dirname(process.execPath)}:${process.env['PATH']}`,
  NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'],
}

/** `alonce` as a process, until the test ends. */
export async function started(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Running> {
  const running = new Running(PROGRAM, args, { ...BARE_ENV, ...env })
  onTestFinished(() => killed(running))
  return running
}

export async function killed(running: Running): Promise<void> {
  running.signal('SIGKILL')
  await running.ended()
}

export const alonce = async (args: readonly string[], env?: NodeJS.ProcessEnv): Promise<Ended> =>
  (await started(args, env)).ended()

/** `alonce serve`, when it answers. */
export async function serving({ data = newFolder(), listen = '127.0.0.1:0' } = {}, env: NodeJS.ProcessEnv = {}) {
  const running = await started(['serve', '--data', data, '--listen', listen], env)
  const [, address = ''] = await running.prints(/ALONCE_URL=raft:\/\/(?:\S+@)?(\S+)\n/)
  return { running, data, address, url: `raft://${address}`, store: patientStore(address, env['ALONCE_SECRET']) }
}
