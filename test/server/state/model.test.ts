import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Command, Reply } from '../../../lib/records/command.ts'
import type { AlonceRecord } from '../../../lib/records/record.ts'
import { DAY_MS, exactly } from '../../../lib/records/time.ts'
import { transition } from '../../../lib/records/transition.ts'
import { encodeReply, encodeRequest, type Request } from '../../../lib/stores/raft/codec.ts'
import { commands, Driver, LOCK, maybe, ONCE, requestOf } from './driver.ts'

/** The pure transitions over a map, purged at once. */
class Model {
  readonly records = new Map<string, AlonceRecord>()
  #highest = 0

  send({ command, resent, firstSentAtMs }: Request, timeMs: number): Reply {
    for (const [key, { purgeAtMs = timeMs }] of this.records) if (purgeAtMs < timeMs) this.records.delete(key)
    const moment = { ...exactly(timeMs), resent, sentAtMs: firstSentAtMs ?? timeMs, seed: Math.max(this.#highest, timeMs) }
    const { record, reply } = transition(this.records.get(command.key), command, moment)
    if (record) this.records.set(command.key, record)
    this.#highest = Math.max(this.#highest, record?.fence ?? 0, record?.version ?? 0)
    return reply
  }

  /** At one of two keys, and with a fence that counts. */
  aim(command: Command): Command {
    const key = command.type.startsWith('lock') ? LOCK : ONCE
    return 'fence' in command ? { ...command, key, fence: this.records.get(key)?.fence ?? command.fence } : { ...command, key }
  }
}

const steps = await fc.sample(
  fc.noBias(
    fc.record({
      command: commands(fc.constantFrom('__proto__', '7', 'é😀', 'cut\ud83d'), fc.constantFrom(10, 999.5, 30_000)),
      resent: fc.boolean(),
      ageMs: maybe(fc.nat(100)),
      pauseMs: fc.oneof({ arbitrary: fc.constantFrom(0, 1, 400, 3000), weight: 60 }, fc.constantFrom(DAY_MS, 500 * DAY_MS)),
    }),
  ),
  { seed: 13, numRuns: 4000 },
)

test('the machine does what the transitions do, and so does a member that goes from snapshot to snapshot', async () => {
  const [model, steady, outcomes, written] = [new Model(), new Driver(), new Set<string>(), createHash('sha256')]
  let restarted = new Driver()
  for (const [at, { command, resent, ageMs, pauseMs }] of steps.entries()) {
    const timeMs = steady.timeMs + pauseMs
    const request = requestOf(model.aim(command), { resent, firstSentAtMs: ageMs === undefined ? undefined : timeMs - ageMs })
    const { key } = request.command
    const reply = model.send(request, timeMs)
    if (at % 7 === 0) restarted = await restarted.copy()
    for (const driver of [steady, restarted]) {
      driver.pass(pauseMs)
      expect([driver.apply(encodeRequest(request)), driver.read(key)], `step ${at}`).toEqual([reply, model.records.get(key)])
    }
    outcomes.add(reply.outcome)
    written
      .update(encodeRequest(request))
      .update(encodeReply(reply))
      .update(steady.machine.get(key) ?? '')
  }
  expect(outcomes.size).toBe(22)
  // People's logs hold these bytes, and are replayed by these rules. Unless only the steps have changed, it takes a new version.
  expect(written.digest('base64url')).toMatchInlineSnapshot(`"Ofrls6WjtC0kTxNFCsarz_YwzcGcesB8_dyKBahsWIc"`)
})
