import { isAlonceError } from '../errors.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import { sleep } from '../runtime.ts'
import { columns, iso } from './format.ts'
import { STATUS, STOP_SIGNALS } from './host.ts'
import {
  ageText,
  detailText,
  holderText,
  interventionText,
  leaseText,
  type RecordView,
  recordText,
  stateCell,
  viewOf,
} from './record-view.ts'
import type { Session } from './session.ts'

export async function get(session: Session, key: RecordKey): Promise<number> {
  const backend = await session.open()
  const record = await backend.read(key)
  if (!record) return session.noRecord(key, backend)
  const now = backend.now()
  const view = viewOf(key, record, now)
  session.print(
    { ...view, clock: { earliest: iso(now.earliest), latest: iso(now.latest) } },
    recordText(view, { now: now.latest, hasOwnTime: backend.hasOwnTime }, session.terminal),
  )
  return STATUS.done
}

export interface WatchOptions {
  readonly interval: number
  readonly renewals?: boolean | undefined
}

type Observed = { readonly at: string | undefined } & (RecordView | { readonly key: string; readonly state: 'absent' })

/** Reads the record again and again, because stores send no notifications. Changes between two reads are not seen. */
export async function watch(session: Session, key: RecordKey, options: WatchOptions): Promise<number> {
  const backend = await session.open()
  const stop = new AbortController()
  const removeListeners = session.host.onSignals(STOP_SIGNALS, () => stop.abort())
  let last: string | undefined
  while (!stop.signal.aborted) {
    const record = await readOrNote(session, backend.read(key))
    if (record !== 'unavailable') {
      const now = backend.now()
      const observed: Observed = {
        at: iso(backend.hasOwnTime ? backend.store.runtime.clock.wall() : now.latest),
        ...(record ? viewOf(key, record, now) : { key, state: 'absent' as const }),
      }
      const current = comparable(observed, options)
      if (current !== last) session.print(observed, changeText(session, observed, now.latest))
      last = current
    }
    await sleep(backend.store.runtime.timer, options.interval, stop.signal)
  }
  removeListeners()
  return STATUS.done
}

/** `watch` continues when the store is unavailable. */
async function readOrNote(
  session: Session,
  reading: Promise<AlonceRecord | undefined>,
): Promise<AlonceRecord | undefined | 'unavailable'> {
  try {
    return await reading
  } catch (error) {
    if (!isAlonceError(error, 'STORE_UNAVAILABLE')) throw error
    session.note(error.message)
    return 'unavailable'
  }
}

/** Two reads with the same text show no change. */
function comparable(observed: Observed, { renewals }: WatchOptions): string {
  if (observed.state === 'absent') return 'absent'
  const { state, fence, version, intervention } = observed
  const participants =
    observed.kind === 'lock'
      ? [observed.holders.map(({ owner }) => owner), observed.waiting.map(({ owner }) => owner)]
      : [observed.owner, observed.checkpoints]
  return JSON.stringify([state, fence, participants, intervention, renewals ? version : 0])
}

function changeText(session: Session, observed: Observed, now: number): string {
  const time = { text: observed.at?.slice(11, 19) ?? '', color: 'dim' as const }
  if (observed.state === 'absent') return columns([[time, { text: 'absent', color: 'dim' }]], session.terminal)
  const age = ageText(observed, now)
  const texts = [
    `fence ${observed.fence}`,
    holderText(observed),
    age && `for ${age}`,
    leaseText(observed, now),
    detailText(observed),
  ]
  const intervention = observed.state === 'free' ? interventionText(observed.intervention, now) : ''
  const cells = [...texts, intervention].filter((text) => text !== '').map((text) => ({ text }))
  return columns([[time, stateCell(observed.state), ...cells]], session.terminal)
}
