import type { LogIndex } from '../../lib/raft/core/entry.ts'
import type { Command } from '../../lib/records/command.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { systemRuntime } from '../../lib/runtime.ts'
import { openFolder } from '../../lib/server/member.ts'
import { serverSettings } from '../../lib/server/options.ts'
import { RecordMachine } from '../../lib/server/state/machine.ts'
import { encodeRequest } from '../../lib/stores/raft/codec.ts'
import { reportToParent } from './child.ts'
import type { ClusterWish } from './cluster.ts'

/** As long as a key with its SHA-256. */
const keyOf = (at: number): RecordKey => `once/charge/${String(at).padStart(43, '0')}` as RecordKey
const body = Buffer.from('{"chargeId":"ch_1234","status":"paid"}')

// A data folder of completed operations, made without a server: through one it would take most of the time.
await reportToParent(async ({ full, records }: Pick<ClusterWish, 'full' | 'records'>): Promise<number> => {
  const machine = new RecordMachine()
  const moment = { timeMs: Date.now(), version: 1, index: 1 as LogIndex }
  const apply = (command: Command): unknown =>
    machine.apply(encodeRequest({ command, resent: false, firstSentAtMs: undefined, deadlineMs: undefined }), moment)
  for (let at = 0; at < records; at++) {
    const [key, owner] = [keyOf(at), systemRuntime.random.id()]
    apply({ type: 'once.begin', key, owner, leaseMs: 1000, retainMs: DAY_MS })
    apply({ type: 'once.complete', key, owner, result: { form: 'value', codec: 'json', body }, retainMs: DAY_MS })
  }
  if (machine.size !== records) throw new Error(`${machine.size} of ${records} records were made`)
  const founding = { timeMs: moment.timeMs, pieces: machine.snapshot() }
  await (await openFolder(serverSettings({ data: full }), { address: '127.0.0.1:7420', machine, founding })).close()
  return keyOf(0).length + body.length
})
