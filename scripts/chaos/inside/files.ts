import { constants, existsSync } from 'node:fs'
import * as fs from 'node:fs/promises'
import { basename } from 'node:path'

/** Built into the members, in the place of `node:fs/promises` under the log. */

export { readdir, statfs } from 'node:fs/promises'

/** As in Linux. */
const WRITE_BACK_MS = 30_000
/** While this file exists, no other can grow. */
const fullMarker = process.env['CHAOS_FULL']
/** `start 3`, `snapshot 3`: the process is killed before its third file operation from then on. */
const [killFrom, killAt] = (process.env['CHAOS_KILL'] ?? '').split(' ')
let operationsLeft = killFrom === 'start' ? Number(killAt) : Number.POSITIVE_INFINITY

function counted<Args extends unknown[], Result>(operation: (...args: Args) => Result): (...args: Args) => Result {
  return (...args) => {
    if (--operationsLeft === 0) process.kill(process.pid, 'SIGKILL')
    return operation(...args)
  }
}

export const rename = counted(fs.rename)
export const unlink = counted(fs.unlink)

export const open = counted(async (path: string, flags: number, mode?: number) => {
  if (killFrom === 'snapshot' && flags & constants.O_CREAT && basename(path).includes('snap'))
    operationsLeft = Math.min(operationsLeft, Number(killAt))
  return cached(await fs.open(path, flags, mode), (flags & constants.O_DSYNC) !== 0)
})

/** The kernel's cache survives a kill. This one does not, so a kill loses the writes that a power cut would. */
function cached(file: fs.FileHandle, isSynchronous: boolean): object {
  const dirty: { readonly bytes: Buffer; readonly at: number }[] = []
  let writing = Promise.resolve()
  const writeBack = (): Promise<void> => {
    writing = writing.then(async () => {
      for (const { bytes, at } of dirty.splice(0)) await file.write(bytes, 0, bytes.length, at)
    })
    return writing
  }
  const write = async (...[bytes, from, length, at]: [Uint8Array, number, number, number]) => {
    if (fullMarker && existsSync(fullMarker) && at + length > (await file.stat()).size)
      throw Object.assign(new Error('ENOSPC: no space left on device, write'), { code: 'ENOSPC' })
    if (isSynchronous) return file.write(bytes, from, length, at)
    if (dirty.push({ bytes: Buffer.from(bytes.subarray(from, from + length)), at }) === 1) setTimeout(writeBack, WRITE_BACK_MS)
    return { bytesWritten: length }
  }
  const others = (['read', 'stat', 'sync', 'close'] as const).map((name) => [
    name,
    counted((...args: unknown[]) => writeBack().then(() => Reflect.apply(file[name], file, args))),
  ])
  return { write: counted(write), ...Object.fromEntries(others) }
}
