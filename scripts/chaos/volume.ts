import { spawnSync } from 'node:child_process'
import { appendFileSync, cpSync, existsSync, mkdirSync, rmSync, statfsSync } from 'node:fs'
import { join } from 'node:path'

/** A member's disk: a small tmpfs where we may mount one, or else a folder in which the build injects ENOSPC. */
export class Volume {
  readonly data: string
  readonly isMounted: boolean
  readonly env: NodeJS.ProcessEnv
  readonly #path: string
  readonly #ballast: string

  /** `megabytes`: none, to mount nothing. */
  constructor(path: string, megabytes: number | undefined) {
    mkdirSync(path)
    this.#path = path
    this.#ballast = join(path, 'ballast')
    this.data = join(path, 'data')
    this.isMounted =
      megabytes !== undefined && spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${megabytes}m`, 'tmpfs', path]).status === 0
    this.env = this.isMounted ? {} : { CHAOS_FULL: this.#ballast }
  }

  /** Takes the room that is free now. */
  fill(): void {
    const { bavail, bsize } = statfsSync(this.#path)
    try {
      appendFileSync(this.#ballast, Buffer.alloc(this.isMounted ? bavail * bsize : 0))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
    }
  }

  makeRoom(): void {
    rmSync(this.#ballast, { force: true })
  }

  wipe(): void {
    rmSync(this.data, { recursive: true, force: true })
  }

  /** Keeps the files beside it, as evidence. */
  unmount(): void {
    if (!this.isMounted) return
    if (existsSync(this.data)) cpSync(this.data, `${this.#path}-data`, { recursive: true })
    spawnSync('umount', ['-l', this.#path])
  }
}
