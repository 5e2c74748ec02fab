import type { Disk, DiskFile } from '../../lib/raft/log/disk.ts'

/** A real disk writes a sector completely or not at all. This one may also stop within a sector. */
const SECTOR = 512

export type Operation = 'list' | 'open' | 'create' | 'rename' | 'remove' | 'syncDirectory' | 'freeBytes' | FileOperation
type FileOperation = 'size' | 'read' | 'write' | 'preallocate' | 'sync'

export interface Fault {
  readonly operation: Operation
  readonly code: 'EIO' | 'ENOSPC' | 'EMFILE'
  /** How many of these operations succeed first. Default: 0. */
  readonly after?: number
  /** Only for files with matching names. */
  readonly name?: RegExp
}

export interface SimulatedDiskOptions {
  /** Determines how long each operation takes. Default: 0. */
  readonly seed?: number
  /** The limit for all files together. Default: none. */
  readonly capacityBytes?: number
  /** How an operation waits; for virtual time. Default: a few turns of the promise queue. */
  readonly turn?: (operation: Operation) => Promise<void>
  /** Reports writes as durable too early: a negative control. */
  readonly lies?: boolean
}

/** `process`: the kernel still has everything that was written. `power`: only what was on the disk is left. */
export type CrashKind = 'process' | 'power'

/**
 * A simulated `Disk`. In a power cut it loses what was not synced, as a real one does: sector by sector, and up to any byte of a sector.
 * It loses the names of files whose directory was not synced, in any order. After a failed sync it shows bytes that a crash will lose,
 * and the next sync succeeds.
 */
export class SimulatedDisk implements Disk {
  capacityBytes: number
  /** While true, everything that needs a new file descriptor fails. */
  lacksDescriptors = false
  openFiles = 0
  /** Operations that have begun and not ended. */
  running = 0
  /** How many operations of each kind have begun. */
  readonly counts: Map<Operation, number> = new Map()
  #begun = 0
  /** The operation during which the machine stops. It may be carried out in part. */
  #stopAt = Number.POSITIVE_INFINITY
  #stopped = false
  #faults: { fault: Fault; left: number }[] = []
  #names: Map<string, Inode>
  #durableNames: Map<string, Inode>
  #pendingNames: NameChange[] = []
  readonly #turn: (operation: Operation) => Promise<void>
  readonly #lies: boolean

  constructor(options: SimulatedDiskOptions = {}, names: ReadonlyMap<string, Inode> = new Map()) {
    const random = mulberry32(options.seed ?? 0)
    this.capacityBytes = options.capacityBytes ?? Number.POSITIVE_INFINITY
    this.#turn = options.turn ?? (() => turns(1 + Math.floor(random() * 4)))
    this.#lies = options.lies ?? false
    this.#names = new Map(names)
    this.#durableNames = new Map(names)
  }

  get begun(): number {
    return this.#begun
  }

  get stopped(): boolean {
    return this.#stopped
  }

  stopAt(operation: number): void {
    this.#stopAt = operation
  }

  stop(): void {
    this.#stopped = true
  }

  fail(fault: Fault): void {
    this.#faults.push({ fault, left: fault.after ?? 0 })
  }

  /** Returns the disk after a crash. This one stays unchanged, so that one moment can be tried with many seeds. */
  crash(kind: CrashKind, seed: number, options: SimulatedDiskOptions = {}): SimulatedDisk {
    this.#stopped = true
    const random = mulberry32(seed)
    const inodes = new Map<Inode, Inode>()
    const after = (inode: Inode): Inode => {
      const known = inodes.get(inode) ?? (kind === 'power' ? inode.afterPowerCut(random) : inode.afterKill(random))
      inodes.set(inode, known)
      return known
    }
    const names = kind === 'process' ? this.#names : survivingNames(this.#durableNames, this.#pendingNames, random)
    const disk = new SimulatedDisk(options, new Map([...names].map(([name, inode]) => [name, after(inode)])))
    if (kind === 'process') {
      disk.#durableNames = new Map([...this.#durableNames].map(([name, inode]) => [name, after(inode)]))
      disk.#pendingNames = this.#pendingNames.map((change) => (change.inode ? { ...change, inode: after(change.inode) } : change))
    }
    return disk
  }

  /** The content of a file. */
  content(name: string): Buffer {
    return Buffer.from(this.#inode(name).bytes)
  }

  names(): readonly string[] {
    return [...this.#names.keys()].sort()
  }

  /** Creates a durable file. */
  put(name: string, content: Uint8Array): void {
    const inode = new Inode(content, content)
    this.#names.set(name, inode)
    this.#durableNames.set(name, inode)
  }

  flip(name: string, bit: number): void {
    this.#inode(name).flip(bit)
  }

  list(): Promise<readonly string[]> {
    return this.#run('list', '', () => [...this.#names.keys()])
  }

  open(name: string): Promise<DiskFile> {
    return this.#run('open', name, () => this.#file(name, this.#inode(name)))
  }

  create(name: string): Promise<DiskFile> {
    return this.#run('create', name, () => {
      const inode = new Inode(new Uint8Array(0), new Uint8Array(0))
      this.#change({ set: name, inode })
      return this.#file(name, inode)
    })
  }

  rename(from: string, to: string): Promise<void> {
    return this.#run('rename', from, () => this.#change({ set: to, drop: from, inode: this.#inode(from) }))
  }

  remove(name: string): Promise<void> {
    return this.#run('remove', name, () => {
      this.#inode(name)
      this.#change({ drop: name })
    })
  }

  syncDirectory(): Promise<void> {
    return this.#run('syncDirectory', '', () => {
      if (this.#lies) return
      this.#durableNames = new Map(this.#names)
      this.#pendingNames = []
    })
  }

  freeBytes(): Promise<number> {
    return this.#run('freeBytes', '', () => Math.max(0, this.capacityBytes - this.usedBytes))
  }

  #file(name: string, inode: Inode): DiskFile {
    let isOpen = true
    this.openFiles++
    return {
      size: () => this.#run('size', name, () => inode.bytes.length),
      read: (offset, bytes) =>
        this.#run('read', name, () => {
          if (!isOpen) throw failure('EBADF', 'read', name)
          return new Uint8Array(inode.bytes.subarray(offset, offset + bytes))
        }),
      writeDurably: (offset, bytes) => this.#write({ name, inode, offset, bytes: new Uint8Array(bytes), operation: 'write' }),
      preallocate: (bytes) => this.#write({ name, inode, offset: 0, bytes: new Uint8Array(bytes), operation: 'preallocate' }),
      sync: () => this.#run('sync', name, () => (this.#lies ? undefined : inode.sync()), { onFault: () => inode.failSync() }),
      close: async () => {
        if (isOpen) this.openFiles--
        isOpen = false
      },
    }
  }

  /** The kernel has the bytes at once, the disk when the operation ends. A crash in between leaves a part of them. */
  async #write({ name, inode, offset, bytes, operation }: WriteRequest): Promise<void> {
    const { capacityBytes } = this
    const room = capacityBytes === Number.POSITIVE_INFINITY ? capacityBytes : capacityBytes - this.usedBytes
    const growth = Math.max(0, offset + bytes.length - inode.bytes.length)
    const fits = growth <= room ? bytes : bytes.subarray(0, Math.max(0, bytes.length - (growth - Math.max(0, room))))
    let write: Write | undefined
    const begin = (): void => {
      write = inode.write(offset, fits)
    }
    const onFault = (code: Fault['code']): void => {
      const part = inode.write(offset, code === 'EIO' ? fits : fits.subarray(0, fits.length / 2))
      part.failed = code === 'EIO'
      part.inFlight = false
    }
    const end = (): void => {
      if (!write) return
      write.inFlight = false
      if (fits.length < bytes.length) throw failure('ENOSPC', operation, name)
      if (operation === 'write' && !this.#lies) inode.persist(write)
    }
    await this.#run(operation, name, end, { begin, onFault })
  }

  async #run<T>(operation: Operation, name: string, act: () => T, hooks: Hooks = {}): Promise<T> {
    this.#verifyRunning(operation, name)
    this.#begun++
    this.counts.set(operation, (this.counts.get(operation) ?? 0) + 1)
    const fault = this.#takeFault(operation, name)
    if (!fault) hooks.begin?.()
    if (this.#begun >= this.#stopAt) this.#stopped = true
    this.#verifyRunning(operation, name)
    this.running++
    await this.#turn(operation)
    this.running--
    this.#verifyRunning(operation, name)
    if (!fault) return act()
    hooks.onFault?.(fault)
    throw failure(fault, operation, name)
  }

  #verifyRunning(operation: Operation, name: string): void {
    if (this.#stopped) throw failure('ESTOPPED', operation, name)
  }

  #takeFault(operation: Operation, name: string): Fault['code'] | undefined {
    if (this.lacksDescriptors && ['list', 'open', 'create', 'syncDirectory'].includes(operation)) return 'EMFILE'
    const planned = this.#faults.find(({ fault }) => fault.operation === operation && (fault.name?.test(name) ?? true))
    if (!planned || planned.left-- > 0) return undefined
    this.#faults = this.#faults.filter((other) => other !== planned)
    return planned.fault.code
  }

  #change(change: NameChange): void {
    applyChange(this.#names, change)
    this.#pendingNames.push(change)
  }

  #inode(name: string): Inode {
    const inode = this.#names.get(name)
    if (!inode) throw failure('ENOENT', 'open', name)
    return inode
  }

  get usedBytes(): number {
    return [...new Set(this.#names.values())].reduce((sum, inode) => sum + inode.bytes.length, 0)
  }
}

interface Hooks {
  readonly begin?: () => void
  readonly onFault?: (code: Fault['code']) => void
}

interface WriteRequest {
  readonly name: string
  readonly inode: Inode
  readonly offset: number
  readonly bytes: Uint8Array
  readonly operation: 'write' | 'preallocate'
}

/** One change of the directory: a name is removed, or set, or both at once. */
interface NameChange {
  readonly drop?: string
  readonly set?: string
  readonly inode?: Inode
}

interface Write {
  readonly offset: number
  readonly bytes: Uint8Array
  /** The bytes that were there before, in case the process is killed during the write. */
  readonly before: Uint8Array
  inFlight: boolean
  /** The kernel treats the pages as clean, though they never reached the disk. */
  failed: boolean
}

class Inode {
  /** What programs read. */
  bytes: Uint8Array
  #durable: Uint8Array
  #pending: Write[]

  constructor(bytes: Uint8Array, durable: Uint8Array, pending: readonly Write[] = []) {
    this.bytes = new Uint8Array(bytes)
    this.#durable = new Uint8Array(durable)
    this.#pending = pending.map((write) => ({ ...write }))
  }

  write(offset: number, bytes: Uint8Array): Write {
    const before = new Uint8Array(this.bytes.subarray(offset, offset + bytes.length))
    const write: Write = { offset, bytes, before, inFlight: true, failed: false }
    this.bytes = overlaid(this.bytes, offset, bytes)
    this.#pending.push(write)
    return write
  }

  persist(write: Write): void {
    this.#durable = overlaid(this.#durable, write.offset, write.bytes)
    const later = this.#pending.slice(this.#pending.indexOf(write) + 1)
    const earlier = this.#pending.slice(0, Math.max(0, this.#pending.indexOf(write)))
    this.#pending = [...earlier.flatMap((other) => without(other, write)), ...later]
  }

  sync(): void {
    for (const write of this.#pending.filter(({ failed }) => !failed)) this.persist(write)
    this.#pending = []
  }

  failSync(): void {
    for (const write of this.#pending) write.failed = true
  }

  flip(bit: number): void {
    for (const bytes of [this.bytes, this.#durable]) bytes[bit >> 3] = (bytes[bit >> 3] ?? 0) ^ (1 << (bit & 7))
  }

  afterPowerCut(random: () => number): Inode {
    let durable: Uint8Array = new Uint8Array(this.#durable)
    for (const { offset, bytes } of this.#pending)
      for (const part of tornParts(offset, bytes, random)) durable = overlaid(durable, part.offset, part.bytes)
    return new Inode(durable, durable)
  }

  /** The kernel keeps all writes, but one that was in progress may have stopped at any byte. A third of them are whole. */
  afterKill(random: () => number): Inode {
    let bytes: Uint8Array = new Uint8Array(this.bytes)
    const pending: Write[] = []
    for (const write of this.#pending) {
      if (!write.inFlight) {
        pending.push(write)
        continue
      }
      const reached = random() < 1 / 3 ? write.bytes.length : Math.floor(random() * write.bytes.length)
      bytes = overlaid(bytes, write.offset + reached, write.before.subarray(reached))
      if (write.before.length < write.bytes.length)
        bytes = bytes.subarray(0, write.offset + Math.max(reached, write.before.length))
      const part = { bytes: write.bytes.subarray(0, reached), before: write.before.subarray(0, reached) }
      if (reached > 0) pending.push({ ...write, ...part, inFlight: false })
    }
    return new Inode(bytes, this.#durable, pending)
  }
}

/** What is still pending of an earlier write, after a later one that overlaps it became durable. */
function without(earlier: Write, later: Part): Write[] {
  const [from, to] = [later.offset - earlier.offset, later.offset + later.bytes.length - earlier.offset]
  const cut = (start: number, end: number): Write => ({
    ...earlier,
    offset: earlier.offset + start,
    bytes: earlier.bytes.subarray(start, end),
    before: earlier.before.subarray(start, end),
  })
  if (to <= 0 || from >= earlier.bytes.length) return [earlier]
  const kept = [cut(0, Math.max(0, from)), cut(Math.min(to, earlier.bytes.length), earlier.bytes.length)]
  return kept.filter(({ bytes }) => bytes.length > 0)
}

interface Part {
  readonly offset: number
  readonly bytes: Uint8Array
}

/** What a power cut leaves of one write. */
function tornParts(offset: number, bytes: Uint8Array, random: () => number): Part[] {
  const style = random()
  if (style < 0.15) return []
  if (style < 0.3) return [{ offset, bytes }]
  if (style < 0.6) return [{ offset, bytes: bytes.subarray(0, Math.floor(random() * (bytes.length + 1))) }]
  const parts: Part[] = []
  for (let at = 0; at < bytes.length;) {
    const end = Math.min(bytes.length, at + SECTOR - ((offset + at) % SECTOR))
    const fate = random()
    const reached = fate < 0.4 ? at : fate < 0.8 ? end : at + Math.floor(random() * (end - at + 1))
    if (reached > at) parts.push({ offset: offset + at, bytes: bytes.subarray(at, reached) })
    at = end
  }
  return parts
}

/** A journaling file system keeps a prefix of the changes. This one may also keep any selection of them. */
function survivingNames(
  durable: ReadonlyMap<string, Inode>,
  changes: readonly NameChange[],
  random: () => number,
): Map<string, Inode> {
  const names = new Map(durable)
  const inOrder = random() < 0.5
  const kept = inOrder ? changes.slice(0, Math.floor(random() * (changes.length + 1))) : changes.filter(() => random() < 0.5)
  for (const change of kept) applyChange(names, change)
  return names
}

function applyChange(names: Map<string, Inode>, { drop, set, inode }: NameChange): void {
  if (drop !== undefined) names.delete(drop)
  if (set !== undefined && inode) names.set(set, inode)
}

/** Copies `under` only if it has to grow. */
function overlaid(under: Uint8Array, offset: number, over: Uint8Array): Uint8Array {
  if (over.length === 0) return under
  let base = under
  if (offset + over.length > under.length) {
    base = new Uint8Array(offset + over.length)
    base.set(under)
  }
  base.set(over, offset)
  return base
}

function failure(code: string, operation: Operation, name: string): Error {
  return Object.assign(new Error(`${code}: ${operation} ${name}`), { code })
}

async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await Promise.resolve()
}

/** A small generator with a 32-bit state (mulberry32). */
export function mulberry32(seed: number): () => number {
  let state = seed | 0
  return () => {
    state = (state + 0x6d2b79f5) | 0
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state)
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4294967296
  }
}
