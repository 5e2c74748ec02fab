import { readdirSync, watch } from 'node:fs'
import { join } from 'node:path'

/** Editors write a file in several steps, and several files at once. Wait until no file changes for this time. */
const QUIET_MS = 100

function withSubfolders(folder: string): string[] {
  const inner = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((entry) => entry.isDirectory())
  return [folder, ...inner.map(({ parentPath, name }) => join(parentPath, name))]
}

/**
 * Calls `onChange` with the TypeScript files that changed, in the folders that there are now. Waits for the previous call to finish.
 *
 * @returns a function that stops watching
 */
export function watchSources(folders: readonly string[], onChange: (files: readonly string[]) => Promise<void>): () => void {
  const changed = new Set<string>()
  let timer: NodeJS.Timeout | undefined
  let working = false

  const work = async (): Promise<void> => {
    if (working || changed.size === 0) return
    working = true
    const files = [...changed]
    changed.clear()
    await onChange(files).finally(() => {
      working = false
    })
    await work()
  }
  // Each by itself: on Linux, the option `recursive` loses a file that is saved by a rename.
  const watchers = folders.flatMap(withSubfolders).map((folder) =>
    watch(folder, (_kind, name) => {
      if (!name?.endsWith('.ts')) return
      changed.add(join(folder, name))
      clearTimeout(timer)
      timer = setTimeout(() => void work(), QUIET_MS)
    }),
  )
  return () => {
    clearTimeout(timer)
    for (const watcher of watchers) watcher.close()
  }
}
