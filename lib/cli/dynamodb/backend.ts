import {
  type AttributeValue,
  DescribeTableCommand,
  GetItemCommand,
  type GetItemCommandOutput,
  ScanCommand,
  type ScanCommandInput,
  type ScanCommandOutput,
  UpdateItemCommand,
} from '@aws-sdk/client-dynamodb'
import { isAlonceError } from '../../errors.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import { createTable } from '../../stores/dynamodb/create-table.ts'
import { judge } from '../../stores/dynamodb/errors.ts'
import { withoutUndefined } from '../../stores/dynamodb/fields.ts'
import { address, decodeHead } from '../../stores/dynamodb/item.ts'
import { lockRules } from '../../stores/dynamodb/lock-writes.ts'
import { STATUS } from '../../stores/dynamodb/operation-fields.ts'
import { operationRules } from '../../stores/dynamodb/operation-writes.ts'
import type { Backend, CreatedTable, ListEntry, ListPage, ListQuery, RaisedFences } from '../backend.ts'
import { UsageError } from '../host.ts'
import { type Connection, type ConnectionOptions, connect, send, withStoreErrors } from './connection.ts'
import { diagnose } from './doctor.ts'

export function openDynamoDB(options: ConnectionOptions): Backend {
  const connection = connect(options)
  return {
    store: connection.store,
    reach: 'This raises the fences of all namespaces in the table.',
    description: `table "${connection.tableName}", namespace "${connection.namespace}"`,
    read: (key) => read(connection, key),
    explained: (work) => withStoreErrors(connection.tableName, work),
    now: () => connection.clock.now(),
    list: (query) => list(connection, query),
    raiseFences: () => raiseFences(connection),
    diagnose: () => diagnose(connection),
    createTable: () => createDevelopmentTable(connection),
  }
}

async function read(connection: Connection, key: RecordKey): Promise<AlonceRecord | undefined> {
  const { tableName: TableName, namespace } = connection
  const get = new GetItemCommand({ TableName, Key: address(namespace, key), ConsistentRead: true })
  const { Item } = await send<GetItemCommandOutput>(connection, get)
  return Item && decode(Item, key)
}

async function createDevelopmentTable(connection: Connection): Promise<CreatedTable> {
  const { client, tableName } = connection
  try {
    await send(connection, new DescribeTableCommand({ TableName: tableName }))
    return { table: tableName, created: false }
  } catch (error) {
    if (!isAlonceError(error, 'STORE_NOT_FOUND')) throw error
  }
  await withStoreErrors(tableName, createTable({ tableName, client }))
  return { table: tableName, created: true }
}

type Item = Record<string, AttributeValue>

/** Small pages make the progress visible. */
const PAGE_ITEMS = 1000

/**
 * Uses `Scan`, because the table's keys have no useful order, and an index would make every write more expensive. The reads are
 * eventually consistent, which costs half.
 */
async function* list(connection: Connection, query: ListQuery): AsyncGenerator<ListPage> {
  let from = query.from === undefined ? undefined : startOf(query.from)
  let left = query.scanLimit
  do {
    const input = { ...scanOf(connection, query), Limit: Math.min(PAGE_ITEMS, left), ...(from && { ExclusiveStartKey: from }) }
    const page = await send<ScanCommandOutput>(connection, new ScanCommand(input))
    const entries = (page.Items ?? []).map((item) => entryOf(item, connection.namespace))
    const scanned = page.ScannedCount ?? 0
    left -= scanned
    from = page.LastEvaluatedKey && afterParts(page.LastEvaluatedKey)
    const next = from && positionOf(from)
    yield { entries, scanned, readUnits: page.ConsumedCapacity?.CapacityUnits ?? 0, next }
  } while (from && left > 0)
}

/**
 * The parts of a large result lie behind each other, up to 6 MB. A scan that ends among them goes on behind the last one, so that nobody
 * pays for the rest. The key need not exist.
 */
function afterParts({ pk, sk }: Item): Item {
  const kind = /^(?:result|checkpoint)#/.exec(sk?.S ?? '')?.[0]
  return { ...(pk && { pk }), ...(sk && { sk: kind === undefined ? sk : { S: `${kind}\uffff` } }) }
}

function scanOf({ tableName, namespace }: Connection, { prefix, completed }: ListQuery): ScanCommandInput {
  const condition = 'sk = :head AND begins_with(pk, :prefix)'
  return {
    TableName: tableName,
    FilterExpression: completed ? condition : `${condition} AND (attribute_not_exists(s) OR s <> :completed)`,
    ExpressionAttributeValues: {
      ':head': { S: 'head' },
      ':prefix': { S: `${namespace}/${prefix}` },
      ...(!completed && { ':completed': { S: STATUS.completed } }),
    },
    ReturnConsumedCapacity: 'TOTAL',
  }
}

function entryOf(item: Item, namespace: string): ListEntry {
  const key = (item['pk']?.S ?? '').slice(namespace.length + 1) as RecordKey
  return { key, record: recordOf(item, key), position: positionOf(item) }
}

const decode = (item: Item, key: RecordKey): AlonceRecord =>
  decodeHead(item, key, key.startsWith('lock/') ? lockRules : operationRules)

function recordOf(item: Item, key: RecordKey): ListEntry['record'] {
  try {
    return decode(item, key)
  } catch (error) {
    if (isAlonceError(error)) return error.code
    throw error
  }
}

const positionOf = ({ pk, sk }: Item): string => Buffer.from(JSON.stringify([pk?.S, sk?.S])).toString('base64url')

function startOf(position: string): Item {
  try {
    const [pk, sk] = JSON.parse(Buffer.from(position, 'base64url').toString()) as unknown[]
    if (typeof pk === 'string' && typeof sk === 'string') return { pk: { S: pk }, sk: { S: sk } }
  } catch {
    // Reported below.
  }
  throw new UsageError('--from must be a position that "alonce ls" printed for the same table.')
}

const PARALLEL = 25

/**
 * Raises fence and version of every record, in all namespaces, to DynamoDB's time in milliseconds. No fence is ever higher: a new record
 * starts from that time, and one key can't be granted a thousand times a second. So this is above every fence that the table has lost.
 */
async function* raiseFences(connection: Connection): AsyncGenerator<RaisedFences> {
  const { tableName: TableName, clock } = connection
  let from: ScanCommandOutput['LastEvaluatedKey']
  let to: number | undefined
  do {
    const page = await send<ScanCommandOutput>(
      connection,
      new ScanCommand({
        TableName,
        ConsistentRead: true,
        // Of all namespaces, but not the items of an application that shares the table.
        FilterExpression: 'sk = :head AND (contains(pk, :lock) OR contains(pk, :once))',
        ExpressionAttributeValues: { ':head': { S: 'head' }, ':lock': { S: '/lock/' }, ':once': { S: '/once/' } },
        ProjectionExpression: 'pk, sk, f, n, x, hd',
        ...(from && { ExclusiveStartKey: from }),
      }),
    )
    to ??= Math.ceil(clock.now().latest)
    const fence = to
    const items = page.Items ?? []
    let raised = 0
    for (let index = 0; index < items.length; index += PARALLEL) {
      const writes = items.slice(index, index + PARALLEL).map((item) => raise(connection, item, fence))
      raised += (await Promise.all(writes)).filter(Boolean).length
    }
    from = page.LastEvaluatedKey
    yield { raised, fence }
  } while (from)
}

/** @returns `false` if the record's fence is higher already, or the record is gone */
async function raise(connection: Connection, { pk, sk, hd, f, n, x }: Item, fence: number): Promise<boolean> {
  const input = {
    Key: withoutUndefined({ pk, sk }),
    UpdateExpression: 'SET f = :fence, v = :fence',
    ConditionExpression: 'f < :fence AND v < :fence',
    ExpressionAttributeValues: { ':fence': { N: String(fence) } },
  }
  // Who reconciles is told the fence that the attempt had.
  const ofHeld = hd && {
    ...input,
    UpdateExpression: `${input.UpdateExpression}, cr = if_not_exists(cr, :crashed)`,
    ConditionExpression: `${input.ConditionExpression} AND f = :f AND attribute_exists(hd)`,
    ExpressionAttributeValues: withoutUndefined({
      ...input.ExpressionAttributeValues,
      ':f': f,
      ':crashed': { M: withoutUndefined({ f, n, x }) },
    }),
  }
  return (ofHeld && (await update(connection, ofHeld))) || update(connection, input)
}

async function update(connection: Connection, input: Omit<UpdateItemCommand['input'], 'TableName'>): Promise<boolean> {
  const { tableName } = connection
  try {
    await send(connection, new UpdateItemCommand({ ...input, TableName: tableName }))
    return true
  } catch (error) {
    if (isAlonceError(error) && error.cause && judge(error.cause, tableName).kind === 'refused') return false
    throw error
  }
}
