import { expect, test } from 'vitest'
import { HELLO_HEADER, helloIn, helloText } from '../../../lib/stores/raft/protocol.ts'

const hello = { clusterId: '77a5', memberId: 2, members: ['a:7400', 'b:7400'], restoredAtMs: 0 }
const read = (text: string): unknown => helloIn({ headers: { [HELLO_HEADER]: text } } as never)

test('no damaged bit makes another hello: a client would remember a cluster that does not exist', () => {
  const text = helloText(hello)
  expect(read(text)).toEqual(hello)
  for (let bit = 0; bit < text.length * 8; bit++) {
    const bytes = Buffer.from(text)
    bytes.writeUInt8(bytes.readUInt8(bit >> 3) ^ (1 << (bit % 8)), bit >> 3)
    expect(read(bytes.toString('latin1')) ?? hello).toMatchObject(hello)
  }
})

test('that of an earlier build has no checksum, and is taken', () => {
  expect(read(btoa(JSON.stringify(hello)))).toEqual(hello)
})
