import type { AlonceRecord } from '../../lib/records/record.ts'
import { type Item, withoutUndefined } from '../../lib/stores/dynamodb/fields.ts'
import { headFields } from '../../lib/stores/dynamodb/item.ts'

/** A record as it lies in the table, without its address. The store itself only sends updates. */
export const encodeHead = (record: AlonceRecord, rules: Parameters<typeof headFields>[1]): Item =>
  withoutUndefined(headFields(record, rules))
