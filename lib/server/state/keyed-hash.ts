import type { Random } from '../../runtime.ts'

export type Hash = (bytes: Uint8Array, start: number, end: number) => number

export const HASHES: number = 2 ** 32

/**
 * After HalfSipHash-1-3 (Aumasson and Bernstein, "SipHash: a fast short-input PRF", 2012): who does not know the secret can't choose
 * keys that collide. A seed for FNV or Murmur would not do: they have collisions under every seed.
 */
export function keyedHash(random: Pick<Random, 'id'>): Hash {
  const secret = Buffer.alloc(8)
  for (const [at, byte] of Buffer.from(random.id(), 'base64url').entries()) secret[at % 8] = (secret[at % 8] as number) ^ byte
  const [k0, k1] = [secret.readInt32LE(0), secret.readInt32LE(4)]
  return (bytes, start, end) => {
    let v0 = k0
    let v1 = k1
    let v2 = k0 ^ 0x6c796765
    let v3 = k1 ^ 0x74656462
    const last = end - ((end - start) & 3)
    // A round for each word, one for the rest and the length, and three to finish.
    for (let at = start; at <= last + 12; at += 4) {
      const word = at < last ? wordAt(bytes, at) : at === last ? restAt(bytes, at, end) | ((end - start) << 24) : 0
      v3 ^= word
      v0 = (v0 + v1) | 0
      v1 = rotate(v1, 5) ^ v0
      v2 = (v2 + v3) | 0
      v3 = rotate(v3, 8) ^ v2
      v0 = (rotate(v0, 16) + v3) | 0
      v3 = rotate(v3, 7) ^ v0
      v2 = (v2 + v1) | 0
      v1 = rotate(v1, 13) ^ v2
      v2 = rotate(v2, 16) ^ (at === last ? 0xff : 0)
      v0 ^= word
    }
    return (v1 ^ v3) >>> 0
  }
}

const rotate = (word: number, bits: number): number => (word << bits) | (word >>> (32 - bits))

const wordAt = (bytes: Uint8Array, at: number): number =>
  (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16) | ((bytes[at + 3] as number) << 24)

function restAt(bytes: Uint8Array, start: number, end: number): number {
  let word = 0
  for (let at = end - 1; at >= start; at--) word = (word << 8) | (bytes[at] as number)
  return word
}
