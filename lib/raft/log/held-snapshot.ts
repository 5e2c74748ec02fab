import type { SnapshotMeta } from '../core/entry.ts'
import type { Disk, DiskFile } from './disk.ts'
import { snapshotName } from './files.ts'
import { readChunks, type SnapshotHeader } from './snapshot-file.ts'

interface OpenFile {
  readonly name: string
  readonly file: DiskFile
  readonly header: SnapshotHeader
  readonly bytes: number
}

/**
 * A complete snapshot, whose file is open as long as anybody holds it. So it can be read after a newer one has replaced it, and when
 * no further file can be opened. Its creator is the first holder.
 */
export class HeldSnapshot {
  readonly meta: SnapshotMeta
  readonly bytes: number
  readonly #disk: Disk
  readonly #file: DiskFile
  readonly #header: SnapshotHeader
  #name: string
  #isPublished: boolean
  #holders = 1

  constructor(disk: Disk, { name, file, header, bytes }: OpenFile) {
    this.meta = header.meta
    this.bytes = bytes
    this.#disk = disk
    this.#file = file
    this.#header = header
    this.#name = name
    this.#isPublished = name === snapshotName(header.meta.index)
  }

  /** Gives it the name under which the next start finds it. May be repeated after `LOG_FULL`. */
  async publish(): Promise<void> {
    const name = snapshotName(this.meta.index)
    if (this.#name !== name) await this.#disk.rename(this.#name, name)
    this.#name = name
    await this.#disk.syncDirectory()
    this.#isPublished = true
  }

  async *read(): AsyncGenerator<Uint8Array, void, void> {
    this.hold()
    try {
      yield* readChunks(this.#file, this.#header)
    } finally {
      await this.release()
    }
  }

  hold(): this {
    this.#holders++
    return this
  }

  /** The last holder closes the file, and removes it unless it was published. */
  async release(): Promise<void> {
    if (--this.#holders !== 0) return
    await this.#file.close()
    if (!this.#isPublished) await this.#disk.remove(this.#name).catch(() => undefined) // otherwise the next start sees to it
  }
}
