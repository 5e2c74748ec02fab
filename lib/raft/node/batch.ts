import { asBuffer, readWhole, writeWhole } from '../core/encoding.ts'
import { invariant } from '../core/invariant.ts'

export interface Stamp {
  /** Of the transitions (one byte). */
  readonly version: number
  /** The leader's cluster time. */
  readonly timeMs: number
}

/** The content of one entry. Its commands contain durations; the stamp makes them absolute. */
export interface Batch extends Stamp {
  readonly commands: readonly Uint8Array[]
}

/** version (1), unused (3), commands (4), time (8). */
const HEAD = 16
/** length (4). */
const COMMAND_HEAD = 4

export const commandBytes = (command: Uint8Array): number => COMMAND_HEAD + command.length

export function encodeBatch({ version, timeMs, commands }: Batch): Uint8Array {
  const out = Buffer.alloc(commands.reduce((sum, command) => sum + commandBytes(command), HEAD))
  out.writeUInt8(version, 0)
  out.writeUInt32LE(commands.length, 4)
  writeWhole(out, timeMs, 8)
  let at = HEAD
  for (const command of commands) {
    out.writeUInt32LE(command.length, at)
    out.set(command, at + COMMAND_HEAD)
    at += commandBytes(command)
  }
  return out
}

export function decodeBatch(data: Uint8Array): Batch {
  const from = asBuffer(data)
  invariant(from.length >= HEAD, () => `a batch of ${from.length} bytes`)
  const commands: Uint8Array[] = []
  let at = HEAD
  for (let left = from.readUInt32LE(4); left > 0; left--) {
    invariant(at + COMMAND_HEAD <= from.length, () => 'a batch ends within a command')
    const end = at + COMMAND_HEAD + from.readUInt32LE(at)
    invariant(end <= from.length, () => 'a batch ends within a command')
    commands.push(from.subarray(at + COMMAND_HEAD, end))
    at = end
  }
  return { version: from.readUInt8(0), timeMs: readWhole(from, 8), commands }
}
