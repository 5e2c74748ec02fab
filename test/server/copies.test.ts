import { expect, onTestFinished, test, vi } from 'vitest'
import type { CommandDone } from '../../lib/raft/node/outcomes.ts'
import type { OnceComplete } from '../../lib/records/command.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { systemRuntime } from '../../lib/runtime.ts'
import { Desk } from '../../lib/server/desk.ts'
import { bare, type Member, newState, serve } from '../../lib/server/service.ts'
import { decodeReply, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'
import type { Answer } from '../../lib/stores/raft/protocol.ts'
import { SocketLink } from '../../lib/stores/raft/socket-link.ts'
import { embedded } from './running.ts'

const KEY = 'once/pay/1' as RecordKey

function completion(bytes: number, more: Partial<OnceComplete> = {}, resent = false): Uint8Array {
  const result = { form: 'value', codec: 'json', body: new Uint8Array(bytes) } as const
  const command = { type: 'once.complete', key: KEY, owner: 'A', result, retainMs: 60_000, ...more } as const
  return encodeRequest({ command, resent, firstSentAtMs: undefined, deadlineMs: undefined })
}

/** A leader whose followers are slow: it answers when the test says so. */
function slowLeader() {
  const submitted: { readonly done: CommandDone; readonly timeoutMs: number | undefined }[] = []
  const submit = (_: Uint8Array, done: CommandDone, timeoutMs?: number) => void submitted.push({ done, timeoutMs })
  const node = { id: 1, lead: 1, term: 1, submit }
  const member = { ...newState(systemRuntime.timer), node } as unknown as Member
  const complete = (bytes: number, more: Partial<OnceComplete> = {}) => send(completion(bytes, more, submitted.length > 0))
  function send(body: Uint8Array) {
    const done = vi.fn()
    serve(member, { kind: 'execute', body }, done)
    return done
  }
  return { member, node, submitted, complete, send }
}

test('I11 the copy of a large result stays out of the log, and gets the first one’s reply without its time', () => {
  const { submitted, complete } = slowLeader()
  const [first, copy] = [complete(5_000_000), complete(5_000_000)]
  expect(submitted).toHaveLength(1)
  const reply = Uint8Array.of(7)
  submitted[0]?.done({ outcome: 'executed', reply, timeMs: 50, index: 1 as never })
  expect(first).toHaveBeenCalledExactlyOnceWith({ outcome: 'done', body: reply, time: { earliest: 50, latest: 50 } })
  expect(copy).toHaveBeenCalledExactlyOnceWith({ outcome: 'done', body: reply })
})

test.each([5_000_000, 20_000])(
  'I11 the leader waits long for %i bytes, which may be behind others: then a copy gets in',
  (bytes) => {
    const { submitted, complete } = slowLeader()
    complete(bytes)
    expect(submitted[0]?.timeoutMs).toBeGreaterThan(20_000)
  },
)

test('I11 a copy goes into the log after the first has failed, and in a new term', () => {
  const { node, submitted, complete } = slowLeader()
  const [, copy] = [complete(20_000), complete(20_000)]
  submitted[0]?.done({ outcome: 'unknown' })
  expect(copy).toHaveBeenCalledExactlyOnceWith(bare('unknown'))
  complete(100_000)
  node.term++
  complete(100_000)
  expect(submitted).toHaveLength(3)
})

test.each([
  ['another key', 100_000, { key: 'once/pay/2' as RecordKey }],
  ['another owner', 100_000, { owner: 'B' }],
  ['another token', 100_000, { token: 't' }],
  ['the note in its place', 20, {}],
])('I11 %s is no copy', (_, bytes, more) => {
  const { submitted, complete } = slowLeader()
  complete(100_000)
  complete(bytes, more)
  expect(submitted).toHaveLength(2)
})

test.each([
  [1, 'quote', 'a'],
  [2, 'invoice', 'a'],
  [2, 'quote', 'b'],
])('I11 a large step, and then one more, put %i into the log: %s, of "%s"', (count, ...second) => {
  const { submitted, send } = slowLeader()
  for (const [name = '', letter = ''] of [['quote', 'a'], second]) {
    const command = { type: 'once.checkpoint', key: KEY, owner: 'A', name, value: letter.repeat(200_000) } as const
    send(encodeRequest({ command, resent: true, firstSentAtMs: 0, deadlineMs: undefined }))
  }
  expect(submitted).toHaveLength(count)
})

test.each([
  [2000, 'until it is answered'],
  [6000, 'six seconds at most'],
])('a server that stops waits %i ms for a large result: %s', async (waitMs, why) => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const { member, node, submitted } = slowLeader()
  Object.assign(node, { group: { revision: 1 }, status: () => ({ lead: 2, configuration: { voters: [1, 2, 3] } }) })
  const desk = new Desk(member, { transport: {} } as never)
  void desk.forwarder.ask('execute', completion(100_000))
  const closed = vi.fn()
  void desk.close().then(closed)
  await vi.advanceTimersByTimeAsync(waitMs - 100)
  expect([submitted.length, closed.mock.calls.length]).toEqual([1, 0])
  if (why === 'until it is answered') submitted[0]?.done({ outcome: 'unknown' })
  await vi.advanceTimersByTimeAsync(200)
  expect(closed).toHaveBeenCalled()
})

test('I11 a server answers a result and its copy, which arrive together, by one command', async () => {
  const { address, store } = await embedded()
  await store.execute({ type: 'once.begin', key: KEY, owner: 'A', leaseMs: 60_000, retainMs: 60_000 })
  const link = new SocketLink(endpointAt(address, {}), () => undefined)
  onTestFinished(() => link.reset(new Error('The test is over')))
  const send = (resent: boolean) => new Promise((resolve) => link.send('execute', completion(5000, {}, resent), resolve))
  const answers = (await Promise.all([send(false), send(true)])) as Answer[]
  expect(answers.map(({ body }) => decodeReply(body))).toEqual([{ outcome: 'completed' }, { outcome: 'completed' }])
  expect(answers.map(({ time }) => time !== undefined)).toEqual([true, false])
  expect(await store.read(KEY)).toMatchObject({ result: { body: { length: 5000 } } })
})

test('R19 a server that replays its log tells clients the newest members, not those that it has come to', () => {
  const { member, node } = slowLeader()
  Object.assign(node, { group: { revision: 1, members: [{ address: 'removed:1' }] } })
  const desk = new Desk(member, { transport: { group: { revision: 2, members: [{ address: 'new:1' }] } } } as never)
  expect(desk.hello().members).toEqual(['new:1'])
})
