const MAX_LOAD = 0.85
const FRESH_LOAD = 0.7
const MIN_LOAD = 0.2
const MIN_SLOTS = 4

/**
 * A part of the index, from hashes to addresses: small enough to be resized in one step. Linear probing, with deletion by shifting
 * back (Knuth, TAOCP 6.4, algorithms L and R). No address is 0.
 */
export class Shard {
  #hashes: Uint32Array
  #addresses: Float64Array
  #size = 0

  constructor(expected: number) {
    this.#hashes = new Uint32Array(slotsFor(expected))
    this.#addresses = new Float64Array(this.#hashes.length)
  }

  /** 0 if there is none. */
  find(hash: number, matches: (address: number) => boolean): number {
    for (let slot = this.#home(hash); ; slot = this.#after(slot)) {
      const address = this.#addresses[slot] as number
      if (address === 0 || (this.#hashes[slot] === hash && matches(address))) return address
    }
  }

  add(hash: number, address: number): void {
    if (++this.#size > MAX_LOAD * this.#hashes.length) this.#resize()
    this.#put(hash, address)
  }

  move(hash: number, from: number, to: number): void {
    this.#addresses[this.#slotOf(hash, from)] = to
  }

  remove(hash: number, address: number): void {
    let gap = this.#slotOf(hash, address)
    for (let slot = this.#after(gap); this.#addresses[slot] !== 0; slot = this.#after(slot)) {
      const home = this.#home(this.#hashes[slot] as number)
      const isReached = gap < slot ? gap < home && home <= slot : gap < home || home <= slot
      if (isReached) continue
      this.#hashes[gap] = this.#hashes[slot] as number
      this.#addresses[gap] = this.#addresses[slot] as number
      gap = slot
    }
    this.#addresses[gap] = 0
    if (--this.#size < MIN_LOAD * (this.#hashes.length - MIN_SLOTS)) this.#resize()
  }

  /** In the order of the hashes, which no write changes. */
  from(least: number): { readonly hash: number; readonly address: number }[] {
    return Array.from(this.#hashes, (hash, slot) => ({ hash, address: this.#addresses[slot] as number }))
      .filter(({ hash, address }) => address !== 0 && hash >= least)
      .sort((a, b) => a.hash - b.hash)
  }

  #put(hash: number, address: number): void {
    const slot = this.#slotOf(hash, 0)
    this.#hashes[slot] = hash
    this.#addresses[slot] = address
  }

  #slotOf(hash: number, address: number): number {
    let slot = this.#home(hash)
    while (this.#addresses[slot] !== address) slot = this.#after(slot)
    return slot
  }

  #resize(): void {
    const [hashes, addresses] = [this.#hashes, this.#addresses]
    this.#hashes = new Uint32Array(slotsFor(this.#size))
    this.#addresses = new Float64Array(this.#hashes.length)
    for (let slot = 0; slot < hashes.length; slot++) {
      if (addresses[slot] !== 0) this.#put(hashes[slot] as number, addresses[slot] as number)
    }
  }

  #home(hash: number): number {
    return (hash & 0x3fffffff) % this.#hashes.length
  }

  #after(slot: number): number {
    return slot + 1 === this.#hashes.length ? 0 : slot + 1
  }
}

const slotsFor = (size: number): number => MIN_SLOTS + Math.floor(size / FRESH_LOAD)
