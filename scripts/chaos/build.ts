import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Plugin } from 'esbuild'
import { CLAIM_MS } from '../../lib/records/lock-rules.ts'
import { type Mutant, mutate, pathOf, sourceOf } from '../../test/mutants/mutant.ts'
import { bundleCommandLine } from '../bundle-command-line.ts'

export type Edit = readonly [file: string, find: string, replace: string]

/** No client of a run asks for more. */
export const LONGEST_LEASE_MS = 2000

const inside = (file: string): string => JSON.stringify(join(import.meta.dirname, 'inside', file))
const STATE = 'raft/node/state.ts'
const ANSWERS = 'commands.map((command) => this.#answer(command, moment))'
const VERSION = 'Number(process.env.CHAOS_VERSION)'

/** All in which the members differ from the release. */
const EDITS: readonly Edit[] = [
  [STATE, 'export class', `import { Witness } from ${inside('witness.ts')}\nconst witness = new Witness()\nexport class`],
  [STATE, 'this.#machine.apply(', 'witness.apply(this.#machine, '],
  [
    STATE,
    `return ${ANSWERS}`,
    `const all = ${ANSWERS}; witness.applied(this.#machine, this.#group.clusterId, moment); return all`,
  ],
  ['raft/log/disk.ts', "'node:fs/promises'", inside('files.ts')],
  ['raft/node/options.ts', 'version: FIRST_VERSION', `version: ${VERSION}`],
  ['raft/node/options.ts', '...ROOM_DEFAULTS,', '...ROOM_DEFAULTS, snapshotAfterBytes: 64 * 1024, keepBytes: 32 * 1024,'],
  ['raft/log/open.ts', 'segmentBytes = 4 * 1024 * 1024', 'segmentBytes = 64 * 1024'],
  ['server/state/recovery.ts', 'MIN_WAIT_MS = 60_000', `MIN_WAIT_MS = ${Math.max(LONGEST_LEASE_MS, CLAIM_MS)}`],
]

/** The edited sources by their paths. Throws if the text of an edit has moved. */
export function editedSources(planted: readonly Edit[]): ReadonlyMap<string, string> {
  const sources = new Map<string, string>()
  for (const [file, find, replace] of [...EDITS, ...planted]) {
    const mutant: Mutant = { name: `scripts/chaos: ${find}`, file, find, replace }
    sources.set(pathOf(mutant), mutate(mutant, sources.get(pathOf(mutant)) ?? sourceOf(mutant)))
  }
  return sources
}

/** Bundles the command `alonce`, and returns its file. */
export function buildProgram(folder: string, planted: readonly Edit[]): Promise<string> {
  const sources = editedSources(planted)
  const plugin: Plugin = {
    name: 'chaos',
    setup: (build) =>
      build.onLoad({ filter: /\.ts$/ }, ({ path }) => {
        const contents = sources.get(path)
        return contents === undefined ? undefined : { contents, loader: 'ts' }
      }),
  }
  copyFileSync(join(import.meta.dirname, '../../package.json'), join(folder, 'package.json'))
  return bundleCommandLine(folder, [plugin])
}
