import { DAY_MS } from '../../records/time.ts'
import { systemClock } from '../../runtime.ts'
import type { MemberStatus } from '../../server/mistakes.ts'
import type { RaftAddress } from '../../stores/address.ts'
import { callSettings } from '../../stores/call-options.ts'
import { RaftClient } from '../../stores/raft/client.ts'
import { ClusterLink } from '../../stores/raft/cluster-link.ts'
import { decodeRecord } from '../../stores/raft/codec.ts'
import { type Endpoint, endpointsAt } from '../../stores/raft/endpoint.ts'
import type { Backend, Finding, ListPage, ListQuery } from '../backend.ts'
import { iso, megabytes } from '../format.ts'
import { UsageError } from '../host.ts'
import { positionOf, restOf, startOf } from '../position.ts'
import { leaderOf, refusalAmong } from './requests.ts'

export function openRaft(address: RaftAddress): Backend {
  const endpoints = endpointsAt(address)
  const settings = callSettings({ requestTimeoutMs: 5000 })
  const store = new RaftClient({ ...settings, link: new ClusterLink(endpoints, settings.runtime.timer) })
  return {
    store,
    description: address.name,
    hasOwnTime: true,
    read: (key) => store.read(key),
    explained: (work) => work,
    now: () => store.now(),
    list: (query) => list(store, query),
    raiseFences: () => {
      throw new UsageError(`${address.name} needs no such repair: alonce restore raises its fences.`)
    },
    diagnose: () => diagnose(endpoints),
    close: () => store.close(),
  }
}

async function* list(store: RaftClient, { prefix, from: position, scanLimit }: ListQuery): AsyncGenerator<ListPage> {
  let { from, after } = startOf(position)
  let left = scanLimit
  do {
    const { records, next } = await store.list({ prefix, cursor: Number(from ?? 0) })
    const page = records.map(([key, bytes]) => ({ key, record: decodeRecord(Buffer.from(bytes, 'base64')) }))
    const entries = restOf(page, { from, after })
    from = next?.toString()
    after = undefined
    left -= records.length
    yield { entries, scanned: records.length, next: from && positionOf(from) }
  } while (from !== undefined && left > 0)
}

/** Beside the records: the log between two snapshots. */
const LOG_BYTES = 200e6

async function diagnose(endpoints: readonly Endpoint[]): Promise<readonly Finding[]> {
  try {
    const best = await leaderOf(endpoints)
    const { status, problem, freeBytes, recordBytes, data, members, certificateEndsAtMs } = best.status
    const refusal = await refusalAmong(endpoints, best)
    const wanted = LOG_BYTES + 2 * recordBytes
    const remedy = freeBytes < wanted ? `Keep ${megabytes(wanted)} free, for the log and the next snapshot.` : undefined
    return [
      { check: 'raft.server', severity: status !== 'ready' ? 'error' : problem ? 'warning' : 'ok', found: problem ?? 'ready' },
      ...(refusal === undefined ? [] : [{ check: 'raft.access', severity: 'error', found: refusal } as const]),
      { check: 'raft.disk', severity: remedy ? 'warning' : 'ok', found: `${megabytes(freeBytes)} free in ${data}`, remedy },
      ...(members.length > 1 || endpoints.length > 1 ? [reserveOf(members)] : []),
      ...(certificateEndsAtMs === undefined ? [] : [certificateUntil(certificateEndsAtMs)]),
    ]
  } catch (error) {
    return [{ check: 'raft.server', severity: 'error', found: (error as Error).message }]
  }
}

function reserveOf(members: readonly MemberStatus[]): Finding {
  const voters = members.filter(({ voter }) => voter).length
  const remedy = voters < 3 ? 'It takes three voters to go on when one is lost. Add a member: alonce serve --join' : undefined
  return { check: 'raft.members', severity: remedy ? 'warning' : 'ok', found: `voters: ${voters} of ${members.length}`, remedy }
}

function certificateUntil(endsAtMs: number): Finding {
  const remedy = endsAtMs - systemClock.wall() < 30 * DAY_MS ? 'Renew it, and look at those of the other members.' : undefined
  return { check: 'raft.certificate', severity: remedy ? 'warning' : 'ok', found: `ends ${iso(endsAtMs)}`, remedy }
}
