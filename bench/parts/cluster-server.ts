import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { acquireLock, type Store } from 'alonce'
import { raftStore } from 'alonce/raft'
import { transformSync } from 'esbuild'
import type { Reading } from './cluster-probe.ts'

const PROGRAM = join(import.meta.dirname, '../node_modules/alonce/dist/lib/cli/alonce.js')
/** As JavaScript: to load Node's stripper of types would count as a part of the server's start. */
const PROBE = transformSync(readFileSync(join(import.meta.dirname, 'cluster-probe.ts'), 'utf8'), { loader: 'ts' }).code

export type Cycle = (key: string) => Promise<unknown>

export const cycleOn =
  (store: Store): Cycle =>
  async (key) =>
    (await acquireLock({ store, key, leaseMs: 30_000, onEvent: () => undefined })).release()

export interface Served {
  readonly cycle: Cycle
  read(wish?: 'turns'): Promise<Reading>
  kill(): Promise<void>
}

/** `alonce serve` as npm delivers it. Resolves when it has granted a lock, and taken it back. */
export async function serve(data: string, options = ['--listen', '127.0.0.1:0']): Promise<Served> {
  const child = fork(PROGRAM, ['serve', '--data', data, ...options], {
    execArgv: ['--import', `data:text/javascript,${encodeURIComponent(PROBE)}`],
    silent: true,
  })
  let said = ''
  const exited = once(child, 'exit').then(() => {
    if (!child.killed) throw new Error(`alonce serve has ended:\n${said}`)
  })
  const address = await new Promise<string>((resolve) => {
    for (const stream of [child.stdout, child.stderr]) {
      stream?.on('data', (text) => {
        said += text
        const found = /(?<=serves on )127\.0\.0\.1:\d+/.exec(said)
        if (found) resolve(found[0])
      })
    }
  })
  const store = raftStore({ servers: [address] })
  const cycle = cycleOn(store)
  await cycle(address)
  return {
    cycle,
    async read(wish) {
      child.send(wish ?? 'usage')
      return (await once(child, 'message'))[0]
    },
    async kill() {
      child.kill('SIGKILL')
      await Promise.all([exited, store.close()])
    },
  }
}

/** Clients with a lock each, which wait for an answer before they ask again. What it returns stops them, and counts their cycles. */
export function load(cycle: Cycle, clients: number): () => Promise<number> {
  let [cycles, isOver] = [0, false]
  const all = Array.from({ length: clients }, async (_, client) => {
    for (; !isOver; cycles++) await cycle(`client-${client}`)
  })
  return async () => {
    isOver = true
    await Promise.all(all)
    return cycles
  }
}
