import { foundingRecord, type GroupRecord } from '../../../lib/raft/group/record.ts'

/** The record of a group that the members 1 to `founders` have founded. */
export function groupOf(founders: number, clusterId = 'tests'): GroupRecord {
  const members = Array.from({ length: founders }, (_, i) => ({
    name: `m${i + 1}`,
    address: `m${i + 1}:7420`,
    diskId: `disk${i + 1}`,
  }))
  return foundingRecord(clusterId, members, 0)
}
