import {
  type ContinuousBackupsDescription,
  DescribeContinuousBackupsCommand,
  DescribeTableCommand,
  type DescribeTableCommandOutput,
  DescribeTimeToLiveCommand,
  type DynamoDBClient,
  GetItemCommand,
  QueryCommand,
  ScanCommand,
  type TableDescription,
  type TimeToLiveDescription,
  TransactWriteItemsCommand,
  UpdateItemCommand,
} from '@aws-sdk/client-dynamodb'
import { type ErrorCode, isAlonceError } from '../../errors.ts'
import type { Interval } from '../../records/time.ts'
import { TableClock } from '../../stores/dynamodb/clock.ts'
import { judge } from '../../stores/dynamodb/errors.ts'
import type { Finding, Severity } from '../backend.ts'
import { durationText } from '../format.ts'
import { type Connection, isForbidden, send, withStoreErrors } from './connection.ts'

/** Checks the table, the permissions, the clock and the SDK's settings. Stops after the first check if that one fails. */
export async function diagnose(connection: Connection): Promise<readonly Finding[]> {
  const { client, tableName, runtime } = connection
  // Without the guard for takeovers: this compares the clocks as they are.
  const clock = new TableClock(runtime.clock, 0)
  const command = new DescribeTableCommand({ TableName: tableName })
  const answeredBy = serverOf(command)
  const describe = send<DescribeTableCommandOutput>({ ...connection, clock }, command)
  const table = await orFinding(describe, 'table.schema', 'dynamodb:DescribeTable')
  const seen = { wallMs: runtime.clock.wall(), server: clock.known ? clock.now() : undefined }
  if ('check' in table && table.severity === 'error') return [table]
  const aboutTable = 'check' in table ? [table] : await describedFindings(connection, table.Table ?? {})
  const permissions = await permissionFindings(connection)
  return [...aboutTable, ...permissions, proxyFinding(answeredBy()) ?? clockFinding(seen), await retryFinding(client)]
}

/** The header `Server` of the reply to a command, once there is one. */
function serverOf(command: DescribeTableCommand): () => string {
  let name = ''
  command.middlewareStack.add(
    (next) => async (args) => {
      const result = await next(args)
      name = (result.response as { headers: { server?: string } }).headers.server ?? ''
      return result
    },
    { step: 'deserialize', priority: 'low' },
  )
  return () => name
}

/** nginx replaces `Date` and `Server` with its own, unless it is told to pass them on. Only the second can be seen. */
function proxyFinding(server: string): Finding | undefined {
  if (!/^(nginx|openresty|tengine)\b/i.test(server)) return undefined
  return {
    check: 'clock',
    severity: 'warning',
    found: "the replies come through nginx, which by default puts its own time in the place of DynamoDB's",
    remedy:
      'Leases would go by its clock. Set "proxy_pass_header Date;" there, and "proxy_pass_header Server;" to end this warning.',
  }
}

async function describedFindings({ client, tableName }: Connection, table: TableDescription): Promise<readonly Finding[]> {
  const TableName = tableName
  const [ttl, backups] = await Promise.all([
    orUnseen(withStoreErrors(tableName, client.send(new DescribeTimeToLiveCommand({ TableName })))),
    orUnseen(withStoreErrors(tableName, client.send(new DescribeContinuousBackupsCommand({ TableName })))),
  ])
  return tableFindings({
    table,
    ttl: typeof ttl === 'string' ? ttl : (ttl.TimeToLiveDescription ?? {}),
    backups: typeof backups === 'string' ? backups : (backups.ContinuousBackupsDescription ?? NO_BACKUPS),
  })
}

const REMEDIES: { readonly [code in ErrorCode]?: string } = {
  STORE_NOT_FOUND: 'For development, run: alonce table create. In production, deploy the construct AlonceTable.',
}
const NO_BACKUPS = { ContinuousBackupsStatus: undefined }

const orUnseen = <T>(request: Promise<T>): Promise<T | Unseen> =>
  request.catch((error: unknown) => (isAlonceError(error, 'STORE_DENIED') ? 'denied' : 'unanswered'))

async function orFinding<T extends object>(request: Promise<T>, check: string, action: string): Promise<T | Finding> {
  try {
    return await request
  } catch (error) {
    if (!isAlonceError(error)) throw error
    if (!isForbidden(error)) return { check, severity: 'error', found: error.message, remedy: REMEDIES[error.code] }
    return notChecked(check, action, 'denied')
  }
}

/** Why a description is missing: no permission, or an emulator that does not know the request. */
type Unseen = 'denied' | 'unanswered'

/** DynamoDB's descriptions of a table. */
export interface Described {
  readonly table: TableDescription
  readonly ttl: TimeToLiveDescription | Unseen
  readonly backups: ContinuousBackupsDescription | Unseen
}

export function tableFindings(described: Described): readonly Finding[] {
  return [
    schema(described),
    // A strongly consistent global table has none. It is refused as a whole.
    ...(described.table.MultiRegionConsistency === 'STRONG' ? [] : [ttl(described)]),
    billing(described),
    backups(described),
    protection(described),
    regions(described),
    ...restored(described),
  ]
}

function schema({ table }: Described): Finding {
  const check = 'table.schema'
  const types = new Map(table.AttributeDefinitions?.map(({ AttributeName, AttributeType }) => [AttributeName, AttributeType]))
  const keys = (table.KeySchema ?? []).map(
    ({ AttributeName = '', KeyType }) =>
      `${AttributeName} (${KeyType === 'HASH' ? 'partition' : 'sort'} key, ${types.get(AttributeName)})`,
  )
  const found = keys.join(', ')
  if (found === 'pk (partition key, S), sk (sort key, S)') return { check, severity: 'ok', found }
  return {
    check,
    severity: 'error',
    found,
    remedy: 'Create a new table with the partition key "pk" and the sort key "sk", both of type S. Keys can\'t be changed.',
  }
}

function ttl({ table, ttl: description }: Described): Finding {
  const check = 'table.ttl'
  if (typeof description === 'string') return notChecked(check, 'dynamodb:DescribeTimeToLive', description)
  const { TimeToLiveStatus: status, AttributeName: attribute } = description
  if (attribute === 'ttl' && (status === 'ENABLED' || status === 'ENABLING'))
    return { check, severity: 'ok', found: 'DynamoDB deletes expired records by the attribute "ttl"' }
  const remedy = `aws dynamodb update-time-to-live --table-name ${table.TableName} --time-to-live-specification Enabled=true,AttributeName=ttl`
  if (status === 'ENABLED')
    return { check, severity: 'error', found: `TTL uses the attribute "${attribute}" instead of "ttl"`, remedy }
  return { check, severity: 'warning', found: 'TTL is off, so records are never deleted', remedy }
}

function billing({ table }: Described): Finding {
  const check = 'table.billing'
  const mode = table.BillingModeSummary?.BillingMode
  if (mode === 'PAY_PER_REQUEST') {
    const most = table.OnDemandThroughput?.MaxWriteRequestUnits ?? -1
    if (most <= 0) return { check, severity: 'ok', found: 'on demand' }
    return {
      check,
      severity: 'note',
      found: `on demand, at most ${most} write units per second`,
      remedy: 'DynamoDB throttles requests above this maximum. Make sure that your peak is lower.',
    }
  }
  const writes = table.ProvisionedThroughput?.WriteCapacityUnits ?? 0
  return {
    check,
    severity: 'warning',
    found: `provisioned, ${writes} write units per second`,
    remedy:
      'If renewals are throttled, locks can be lost. Set BillingMode to PAY_PER_REQUEST, or provision more than your peak needs.',
  }
}

function backups({ table, backups: description }: Described): Finding {
  const check = 'table.recovery'
  if (typeof description === 'string') return notChecked(check, 'dynamodb:DescribeContinuousBackups', description)
  if (description.PointInTimeRecoveryDescription?.PointInTimeRecoveryStatus === 'ENABLED') {
    return { check, severity: 'ok', found: 'point-in-time recovery is on' }
  }
  return {
    check,
    severity: 'warning',
    found: 'point-in-time recovery is off: if the table is lost, completed operations can run again',
    remedy: `aws dynamodb update-continuous-backups --table-name ${table.TableName} --point-in-time-recovery-specification PointInTimeRecoveryEnabled=true`,
  }
}

function protection({ table }: Described): Finding {
  const check = 'table.protection'
  if (table.DeletionProtectionEnabled) return { check, severity: 'ok', found: 'deletion protection is on' }
  return {
    check,
    severity: 'warning',
    found: 'deletion protection is off',
    remedy: `aws dynamodb update-table --table-name ${table.TableName} --deletion-protection-enabled`,
  }
}

function regions({ table }: Described): Finding {
  const check = 'table.replicas'
  const others = (table.Replicas ?? []).map(({ RegionName }) => RegionName).join(', ')
  if (others === '') return { check, severity: 'ok', found: 'one region' }
  const found =
    table.MultiRegionConsistency === 'STRONG'
      ? `a strongly consistent global table, with ${others}: it has no TTL and no transactions`
      : `an eventually consistent global table, with ${others}: two regions can both win a lock, or both run an operation`
  return { check, severity: 'error', found, remedy: 'Use a table in one region, such as the construct AlonceTable makes.' }
}

/** Fences that were granted after the backup are not in the restored table (V2). */
function restored({ table }: Described): readonly Finding[] {
  const { RestoreDateTime: at, SourceTableArn: source } = table.RestoreSummary ?? {}
  if (!at) return []
  const found = `restored from ${source?.split('/').pop() ?? 'a backup'} as of ${at.toISOString()}: later fences can be granted again`
  return [
    {
      check: 'table.restored',
      severity: 'warning',
      found,
      remedy:
        'Before you use this table, run once: alonce fences raise. See docs/operate/restore.md for what else is missing in it.',
    },
  ]
}

const notChecked = (check: string, action: string, reason: Unseen): Finding =>
  reason === 'denied'
    ? { check, severity: 'note', found: 'not checked: no permission', remedy: `Grant ${action} to the role that runs doctor.` }
    : { check, severity: 'note', found: `not checked: this DynamoDB did not answer ${action.replace('dynamodb:', '')}` }

export interface ClockSeen {
  /** This machine's wall clock. */
  readonly wallMs: number
  /** DynamoDB's time at that moment. `undefined`: its replies have no `Date` header. */
  readonly server: Interval | undefined
}

/** AWS refuses requests whose signature is older. */
const MAX_SIGNATURE_AGE_MS = 300_000

export function clockFinding({ wallMs, server }: ClockSeen): Finding {
  const check = 'clock'
  if (!server) {
    return {
      check,
      severity: 'error',
      found: "DynamoDB's replies have no Date header",
      remedy: 'Something between this machine and DynamoDB removes it. Let it pass: the store needs the time in it.',
    }
  }
  const aheadMs = wallMs > server.latest ? wallMs - server.latest : Math.min(0, wallMs - server.earliest)
  if (aheadMs === 0) return { check, severity: 'ok', found: "this machine's clock agrees with DynamoDB's within about 1 s" }
  const found = `this machine's clock is ${durationText(aheadMs)} ${aheadMs > 0 ? 'ahead of' : 'behind'} DynamoDB's`
  if (Math.abs(aheadMs) >= MAX_SIGNATURE_AGE_MS) {
    return {
      check,
      severity: 'error',
      found,
      remedy: 'Synchronize it with NTP. AWS refuses requests from clocks that are off by five minutes.',
    }
  }
  return { check, severity: 'note', found, remedy: 'Leases do not depend on it. Synchronize it with NTP anyway.' }
}

/** The store retries by itself, and ignores these settings of its own client, and of one in adaptive mode. */
export async function retryFinding({ config }: DynamoDBClient): Promise<Finding> {
  const check = 'sdk.retries'
  const attempts = await config.maxAttempts()
  const mode = typeof config.retryMode === 'function' ? await config.retryMode() : config.retryMode
  const found = `${attempts} attempts in mode "${mode}", for a client that you pass to dynamodbStore()`
  if (mode === 'adaptive') {
    const remedy =
      'If a wrapper hides the "config" of that client, throttling costs results. Use mode "standard", or pass no client.'
    return { check, severity: 'note', found, remedy }
  }
  if (attempts > 5) {
    return {
      check,
      severity: 'warning',
      found,
      remedy: 'So many attempts take longer than a renewal may. Set AWS_MAX_ATTEMPTS to 3 or less, or pass no client.',
    }
  }
  return { check, severity: 'ok', found }
}

interface Probe {
  readonly action: string
  readonly neededFor: string
  readonly ifDenied: Severity
  send(client: DynamoDBClient): Promise<unknown>
}

/** A condition that is always false. DynamoDB checks the permission first, and then refuses the write. */
const NEVER = 'attribute_exists(pk) AND attribute_not_exists(pk)'

/** Tries each action once, without changing anything. */
async function permissionFindings({ client, tableName, namespace }: Connection): Promise<readonly Finding[]> {
  const key = { pk: { S: `${namespace}/lock/alonce-doctor` }, sk: { S: 'doctor' } }
  return Promise.all(probesOf(tableName, key).map((probe) => outcomeOf(probe, client, tableName)))
}

function probesOf(TableName: string, Key: { pk: { S: string }; sk: { S: string } }): readonly Probe[] {
  const never = { TableName, ConditionExpression: NEVER }
  const partition = { KeyConditionExpression: 'pk = :pk', ExpressionAttributeValues: { ':pk': Key.pk }, Limit: 1 }
  const all = { neededFor: 'Every lock and operation', ifDenied: 'error' } as const
  return [
    { ...all, action: 'GetItem', send: (client) => client.send(new GetItemCommand({ TableName, Key, ConsistentRead: true })) },
    {
      ...all,
      action: 'UpdateItem',
      send: (client) => client.send(new UpdateItemCommand({ ...never, Key, UpdateExpression: 'REMOVE nothing' })),
    },
    {
      action: 'Query',
      neededFor: 'Reading large results',
      ifDenied: 'error',
      send: (client) => client.send(new QueryCommand({ TableName, ...partition })),
    },
    {
      action: 'ConditionCheckItem',
      neededFor: 'lock.guard()',
      ifDenied: 'note',
      send: (client) => client.send(new TransactWriteItemsCommand({ TransactItems: [{ ConditionCheck: { ...never, Key } }] })),
    },
    {
      action: 'Scan',
      neededFor: 'alonce ls',
      ifDenied: 'note',
      send: (client) => client.send(new ScanCommand({ TableName, Limit: 1 })),
    },
  ]
}

async function outcomeOf(
  { action, neededFor, ifDenied, send }: Probe,
  client: DynamoDBClient,
  tableName: string,
): Promise<Finding> {
  const check = `permission.${action}`
  const allowed = { check, severity: 'ok', found: `dynamodb:${action} is allowed` } as const
  try {
    await send(client)
    return allowed
  } catch (error) {
    const verdict = judge(error, tableName)
    if (verdict.kind === 'refused' || isCondition(error)) return allowed
    if (verdict.kind === 'fatal' && verdict.error.code === 'STORE_DENIED') {
      const remedy = `Grant dynamodb:${action} on the table. ${neededFor} needs it. A role that is limited by leadingKeys may have it for its own keys: do not widen that.`
      return { check, severity: ifDenied, found: `dynamodb:${action} is denied`, remedy }
    }
    const found = `dynamodb:${action} could not be tried (${error instanceof Error ? error.name : 'unknown'})`
    return { check, severity: 'warning', found, remedy: 'Run doctor again.' }
  }
}

/** Whether a transaction failed because its first condition was false. */
const isCondition = (error: unknown): boolean =>
  error instanceof Error &&
  error.name === 'TransactionCanceledException' &&
  (error as { CancellationReasons?: { Code?: string }[] }).CancellationReasons?.[0]?.Code === 'ConditionalCheckFailed'
