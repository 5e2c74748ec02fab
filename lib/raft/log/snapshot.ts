import type { SnapshotMeta } from '../core/entry.ts'
import type { Disk } from './disk.ts'
import { assertUsage, ignoreShortage } from './failure.ts'
import { type Identity, snapshotName, temporary } from './files.ts'
import { HeldSnapshot } from './held-snapshot.ts'
import { MAX_CONFIGURATION_BYTES, type Slices, type SnapshotHeader, writeSnapshot } from './snapshot-file.ts'

export interface SnapshotSettings {
  readonly identity: Identity
  readonly sliceBytes: number
}

/** The latest snapshot on the disk. A new one is written under a temporary name, and renamed when all of it is durable. */
export class Snapshots {
  readonly #disk: Disk
  readonly #settings: SnapshotSettings
  #current: HeldSnapshot | undefined
  #isWriting = false
  /** Numbers the temporary files: a snapshot may be received while one at the same index is taken. */
  #staged = 0

  constructor(disk: Disk, settings: SnapshotSettings) {
    this.#disk = disk
    this.#settings = settings
  }

  get current(): SnapshotMeta | undefined {
    return this.#current?.meta
  }

  get bytes(): number {
    return this.#current?.bytes ?? 0
  }

  async resume(header: SnapshotHeader): Promise<void> {
    const name = snapshotName(header.meta.index)
    const file = await this.#disk.open(name)
    try {
      this.#current = new HeldSnapshot(this.#disk, { name, file, header, bytes: await file.size() })
    } catch (error) {
      await file.close()
      throw error
    }
  }

  async stage(meta: SnapshotMeta, slices: Slices): Promise<HeldSnapshot> {
    const { length } = meta.configuration
    assertUsage(length <= MAX_CONFIGURATION_BYTES, () => `a configuration of ${length} bytes is too large`)
    const name = temporary(snapshotName(++this.#staged))
    const file = await this.#disk.create(name)
    try {
      const header = await writeSnapshot(file, { ...this.#settings, meta }, slices)
      return new HeldSnapshot(this.#disk, { name, file, header, bytes: await file.size() })
    } catch (error) {
      await file.close()
      await this.#disk.remove(name).catch(() => undefined) // otherwise the next start removes it
      throw error
    }
  }

  /** Resolves when the snapshot is durable and has replaced the older one. */
  async write(meta: SnapshotMeta, data: Slices | HeldSnapshot): Promise<void> {
    const older = this.#current
    assertUsage(!this.#isWriting, () => 'a second snapshot while one is being written')
    assertUsage(meta.index > (older?.meta.index ?? 0), () => `a snapshot at ${meta.index} after one at ${older?.meta.index}`)
    this.#isWriting = true
    let staged: HeldSnapshot | undefined
    try {
      staged = data instanceof HeldSnapshot ? data.hold() : await this.stage(meta, data)
      await staged.publish()
      this.#current = staged.hold()
      if (older) await this.#retire(older)
    } finally {
      this.#isWriting = false
      await staged?.release()
    }
  }

  async #retire(older: HeldSnapshot): Promise<void> {
    await older.release()
    await this.#disk.remove(snapshotName(older.meta.index)).catch(ignoreShortage)
  }

  /**
   * The snapshot's bytes, in pieces that are each checked; throws `LOG_DAMAGED`. A newer snapshot may replace it meanwhile. A caller
   * that stops before the end must call `return()`.
   */
  async *read(): AsyncGenerator<Uint8Array, void, void> {
    if (this.#current) yield* this.#current.read()
  }

  async close(): Promise<void> {
    await this.#current?.release()
  }
}
