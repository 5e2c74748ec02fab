const MAX_LOAD = 0.85
const FRESH_LOAD = 0.7
const MIN_LOAD = 0.2
const MIN_SLOTS = 4
/** A hash (4) beside its address (8), so that a look costs one miss of the cache. */
const SLOT_BYTES = 12

/**
 * A part of the index, from hashes to addresses: small enough to be resized in one step. Linear probing, with deletion by shifting
 * back (Knuth, TAOCP 6.4, algorithms L and R). No address is 0.
 */
export class Shard {
  #slots: DataView
  #capacity: number
  #size = 0

  constructor(expected: number) {
    this.#capacity = slotsFor(expected)
    this.#slots = new DataView(new ArrayBuffer(this.#capacity * SLOT_BYTES))
  }

  /** 0 if there is none. */
  find(hash: number, matches: (address: number) => boolean): number {
    for (let slot = this.#home(hash); ; slot = this.#after(slot)) {
      const address = addressIn(this.#slots, slot)
      if (address === 0 || (hashIn(this.#slots, slot) === hash && matches(address))) return address
    }
  }

  add(hash: number, address: number): void {
    if (++this.#size > MAX_LOAD * this.#capacity) this.#resize()
    this.#put(hash, address)
  }

  /** To fill a new shard, which is of no use until `arrange`. Each `add` to one of many shards would wait for a miss of the cache. */
  append(hash: number, address: number): void {
    if (this.#size + 1 > MAX_LOAD * this.#capacity) {
      const appended = bytesOf(this.#slots)
      this.#capacity = slotsFor(this.#size)
      this.#slots = new DataView(new ArrayBuffer(this.#capacity * SLOT_BYTES))
      bytesOf(this.#slots).set(appended)
    }
    this.#set(this.#size++, hash, address)
  }

  /** All by way of one buffer: the process would keep the memory of a copy of each. */
  static arrange(shards: readonly Shard[]): void {
    const copy = new DataView(new ArrayBuffer(Math.max(0, ...shards.map((shard) => shard.#slots.byteLength))))
    for (const shard of shards) {
      bytesOf(copy).set(bytesOf(shard.#slots))
      bytesOf(shard.#slots).fill(0)
      for (let slot = 0; slot < shard.#size; slot++) shard.#put(hashIn(copy, slot), addressIn(copy, slot))
    }
  }

  move(hash: number, from: number, to: number): void {
    this.#set(this.#slotOf(hash, from), hash, to)
  }

  remove(hash: number, address: number): void {
    let gap = this.#slotOf(hash, address)
    for (let slot = this.#after(gap); addressIn(this.#slots, slot) !== 0; slot = this.#after(slot)) {
      const home = this.#home(hashIn(this.#slots, slot))
      const isReached = gap < slot ? gap < home && home <= slot : gap < home || home <= slot
      if (isReached) continue
      this.#set(gap, hashIn(this.#slots, slot), addressIn(this.#slots, slot))
      gap = slot
    }
    this.#set(gap, 0, 0)
    if (--this.#size < MIN_LOAD * (this.#capacity - MIN_SLOTS)) this.#resize()
  }

  /** In the order of the hashes, which no write changes. */
  from(least: number): { readonly hash: number; readonly address: number }[] {
    return Array.from({ length: this.#capacity }, (_, slot) => ({
      hash: hashIn(this.#slots, slot),
      address: addressIn(this.#slots, slot),
    }))
      .filter(({ hash, address }) => address !== 0 && hash >= least)
      .sort((a, b) => a.hash - b.hash)
  }

  #put(hash: number, address: number): void {
    this.#set(this.#slotOf(hash, 0), hash, address)
  }

  #set(slot: number, hash: number, address: number): void {
    this.#slots.setUint32(slot * SLOT_BYTES, hash, true)
    this.#slots.setFloat64(slot * SLOT_BYTES + 4, address, true)
  }

  #slotOf(hash: number, address: number): number {
    let slot = this.#home(hash)
    while (addressIn(this.#slots, slot) !== address) slot = this.#after(slot)
    return slot
  }

  #resize(): void {
    const [old, capacity] = [this.#slots, this.#capacity]
    this.#capacity = slotsFor(this.#size)
    this.#slots = new DataView(new ArrayBuffer(this.#capacity * SLOT_BYTES))
    for (let slot = 0; slot < capacity; slot++) {
      if (addressIn(old, slot) !== 0) this.#put(hashIn(old, slot), addressIn(old, slot))
    }
  }

  #home(hash: number): number {
    return (hash & 0x3fffffff) % this.#capacity
  }

  #after(slot: number): number {
    return slot + 1 === this.#capacity ? 0 : slot + 1
  }
}

const bytesOf = (slots: DataView): Uint8Array => new Uint8Array(slots.buffer)
const hashIn = (slots: DataView, slot: number): number => slots.getUint32(slot * SLOT_BYTES, true)
const addressIn = (slots: DataView, slot: number): number => slots.getFloat64(slot * SLOT_BYTES + 4, true)
const slotsFor = (size: number): number => MIN_SLOTS + Math.floor(size / FRESH_LOAD)
