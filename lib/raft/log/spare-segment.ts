import type { Disk, DiskFile } from './disk.ts'
import { segmentName, temporary } from './files.ts'
import { SECTOR } from './sectors.ts'

/** The first start waits for the zeros of the first segment. So that one is small, and the next ones double. */
const FIRST_SEGMENT_BYTES = 512 * 1024

export const segmentSectors = (sequence: number, segmentBytes: number): number =>
  Math.floor(Math.min(segmentBytes, FIRST_SEGMENT_BYTES * 2 ** (sequence - 1)) / SECTOR)

/** The file for the next segment. It is filled with zeros while the current segment is in use, so that no batch waits for it. */
export class SpareSegment {
  readonly #disk: Disk
  readonly #segmentBytes: number
  #prepared: Promise<DiskFile | undefined> | undefined

  constructor(disk: Disk, segmentBytes: number) {
    this.#disk = disk
    this.#segmentBytes = segmentBytes
  }

  /** Works in the background. After a failure `take` tries again. */
  prepare(sequence: number): void {
    this.#prepared ??= createZeroed(this.#disk, sequence, segmentSectors(sequence, this.#segmentBytes)).catch(() => undefined)
  }

  /** Returns a file of at least `sectors`. */
  async take(sequence: number, sectors: number): Promise<DiskFile> {
    const prepared = await this.#prepared
    this.#prepared = undefined
    const usual = segmentSectors(sequence, this.#segmentBytes)
    if (prepared && sectors <= usual) return prepared
    await prepared?.close()
    return await createZeroed(this.#disk, sequence, Math.max(sectors, usual))
  }

  async close(): Promise<void> {
    const prepared = await this.#prepared
    await prepared?.close()
  }
}

/** Creates a file of zeros under the segment's temporary name. Its content and size are durable when this resolves. */
export async function createZeroed(disk: Disk, sequence: number, sectors: number): Promise<DiskFile> {
  const name = temporary(segmentName(sequence))
  const file = await disk.create(name)
  try {
    await file.preallocate(sectors * SECTOR)
    await file.sync()
    return file
  } catch (error) {
    await file.close()
    await disk.remove(name).catch(() => undefined) // frees room on a full disk; otherwise the next start removes it
    throw error
  }
}
