import { openSync, writeSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import { crc32 } from 'node:zlib'
import type { ApplyMoment } from '../../../lib/raft/node/ports.ts'
import type { RecordMachine } from '../../../lib/server/state/machine.ts'
import { decodeRequest } from '../../../lib/stores/raft/codec.ts'

/** In base64, but for the checksum of the record before. No record is ''. */
export type Applied = readonly [request: string, before: number, reply: string, after: string]

/** One line of the journal. */
export interface AppliedEntry extends ApplyMoment {
  readonly clusterId: string
  readonly commands: readonly Applied[]
  readonly records: number
}

// Node.js would write it at the exit, which a killed process never reaches.
flushCompileCache()

const base64 = (bytes: Uint8Array = new Uint8Array()): string => Buffer.from(bytes).toString('base64')

/** Built into the members: appends each entry to a journal that all share, after it is applied and before anybody is answered. */
export class Witness {
  readonly #journal = openSync(process.env['CHAOS_JOURNAL'] ?? '', 'a')
  readonly #commands: Applied[] = []

  apply(machine: RecordMachine, request: Uint8Array, moment: ApplyMoment): Uint8Array {
    const { key } = decodeRequest(request).command
    const before = crc32(base64(machine.get(key)))
    const reply = machine.apply(request, moment)
    this.#commands.push([base64(request), before, base64(reply), base64(machine.get(key))])
    return reply
  }

  applied(machine: RecordMachine, clusterId: string, moment: ApplyMoment): void {
    const entry: AppliedEntry = { clusterId, ...moment, commands: this.#commands.splice(0), records: machine.size }
    // The first newline ends a line that a kill has cut short.
    writeSync(this.#journal, `\n${JSON.stringify(entry)}\n`)
  }
}
