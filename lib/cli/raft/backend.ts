import type { RaftAddress } from '../../stores/address.ts'
import { callSettings } from '../../stores/call-options.ts'
import { RaftClient } from '../../stores/raft/client.ts'
import { decodeRecord } from '../../stores/raft/codec.ts'
import { type Endpoint, endpointOf } from '../../stores/raft/endpoint.ts'
import { SocketLink } from '../../stores/raft/socket-link.ts'
import type { Backend, Finding, ListPage, ListQuery } from '../backend.ts'
import { UsageError } from '../host.ts'
import { positionOf, startOf } from '../position.ts'
import { megabytes, statusAt } from './requests.ts'

export function openRaft({ servers, secret }: RaftAddress): Backend {
  const endpoint = endpointOf(servers, secret)
  const store = new RaftClient({ ...callSettings({ requestTimeoutMs: 5000 }), link: new SocketLink(endpoint) })
  return {
    store,
    description: endpoint.name,
    hasOwnTime: true,
    read: (key) => store.read(key),
    explained: (work) => work,
    now: () => store.now(),
    list: (query) => list(store, query),
    raiseFences: () => {
      throw new UsageError(`${endpoint.name} needs no such repair: alonce restore raises its fences.`)
    },
    diagnose: () => diagnose(endpoint),
    close: () => store.close(),
  }
}

async function* list(store: RaftClient, { prefix, from: position, scanLimit }: ListQuery): AsyncGenerator<ListPage> {
  let { from, after } = startOf(position)
  let left = scanLimit
  do {
    const { records, next } = await store.list({ prefix, cursor: Number(from ?? 0) })
    const entries = records
      .slice(records.findIndex(([key]) => key === after) + 1)
      .map(([key, bytes]) => ({ key, record: decodeRecord(Buffer.from(bytes, 'base64')), position: positionOf(from, key) }))
    from = next?.toString()
    after = undefined
    left -= records.length
    yield { entries, scanned: records.length, next: from && positionOf(from) }
  } while (from !== undefined && left > 0)
}

/** Beside the records: the log between two snapshots. */
const LOG_BYTES = 200e6

async function diagnose(endpoint: Endpoint): Promise<readonly Finding[]> {
  try {
    const { problem, freeBytes, recordBytes, data } = await statusAt(endpoint)
    const wanted = LOG_BYTES + 2 * recordBytes
    const remedy = freeBytes < wanted ? `Keep ${megabytes(wanted)} free, for the log and the next snapshot.` : undefined
    return [
      { check: 'raft.server', severity: problem ? 'error' : 'ok', found: problem ?? 'ready' },
      { check: 'raft.disk', severity: remedy ? 'warning' : 'ok', found: `${megabytes(freeBytes)} free in ${data}`, remedy },
    ]
  } catch (error) {
    return [{ check: 'raft.server', severity: 'error', found: (error as Error).message }]
  }
}
