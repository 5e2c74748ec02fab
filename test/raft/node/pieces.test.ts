import { expect, test } from 'vitest'
import { lengthPrefixed, unprefixed } from '../../../lib/raft/node/pieces.ts'
import { bytes, text } from './text.ts'

const pieces = ['', 'a', 'a longer piece', '', '', 'end', '']
const stream = Uint8Array.from(Buffer.concat([...lengthPrefixed(pieces.slice(0, 2).map(bytes), pieces.slice(2).map(bytes))]))

async function read(slices: readonly Uint8Array[]): Promise<readonly Uint8Array[]> {
  const found: Uint8Array[] = []
  for await (const piece of unprefixed(slices)) found.push(piece)
  return found
}

test('the pieces of a snapshot come back however the log has split them', async () => {
  for (let size = 1; size <= stream.length; size++) {
    const slices = Array.from({ length: stream.length }, (_, i) => stream.subarray(i * size, (i + 1) * size))
    expect((await read(slices)).map(text)).toEqual(pieces)
  }
})

test('a piece within one slice is not copied', async () => {
  expect((await read([stream]))[2]?.buffer).toBe(stream.buffer)
})

test.each([2, 8, 15])('a snapshot that ends within a piece, at byte %i, is noticed', async (end) => {
  await expect(read([stream.subarray(0, end)])).rejects.toThrow('ends within a piece')
})
