import { openSync, readSync } from 'node:fs'
import { crc32 } from 'node:zlib'
import { readable } from '../../lib/check.ts'
import { verify } from '../../test/simulation/violation.ts'
import type { AppliedEntry } from './inside/witness.ts'

/** Reads what the members have applied, and checks that it is one log: on all of them, and after every restart. */
export class Journal {
  index = 0
  readonly #file: number
  readonly #buffer = Buffer.alloc(256 * 1024)
  readonly #checksums = new Map<number, number>()
  #clusterId: string | undefined
  #rest = ''

  constructor(path: string) {
    this.#file = openSync(path, 'a+')
  }

  /** The entries that were applied for the first time since the last call. */
  *news(): Generator<AppliedEntry> {
    for (let bytes = this.#read(); bytes > 0; bytes = this.#read()) {
      const lines = (this.#rest + this.#buffer.toString('latin1', 0, bytes)).split('\n')
      this.#rest = lines.pop() ?? ''
      for (const line of lines) {
        const entry = line && readable(() => JSON.parse(line) as AppliedEntry)
        if (entry && this.#isNew(entry, crc32(line))) yield entry
      }
    }
  }

  expectNewCluster(): void {
    this.#clusterId = undefined
    this.#checksums.clear()
  }

  #read(): number {
    return readSync(this.#file, this.#buffer)
  }

  #isNew({ clusterId, index }: AppliedEntry, checksum: number): boolean {
    this.#clusterId ??= clusterId
    verify(clusterId === this.#clusterId, () => `Two clusters were founded: ${this.#clusterId} and ${clusterId}`)
    if (this.#checksums.get(index) === checksum) return false
    verify(
      index > this.index,
      () => `Lost or changed: entry ${index} is applied otherwise than before. The log had reached ${this.index}`,
    )
    this.#checksums.set(index, checksum)
    this.index = index
    return true
  }
}
