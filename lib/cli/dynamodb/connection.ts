import { DynamoDBClient, type DynamoDBClientConfig } from '@aws-sdk/client-dynamodb'
import { AlonceError, configInvalid, isAlonceError } from '../../errors.ts'
import { type Runtime, systemRuntime } from '../../runtime.ts'
import { Call } from '../../stores/call.ts'
import { TableClock } from '../../stores/dynamodb/clock.ts'
import { judge } from '../../stores/dynamodb/errors.ts'
import { dynamodbStore } from '../../stores/dynamodb/store.ts'
import { RequestLog, throughClient } from '../../stores/dynamodb/transport.ts'
import type { Store } from '../../stores/store.ts'
import { UsageError } from '../host.ts'
import { type SocketError, whyUnanswered } from '../unanswered.ts'

export interface ConnectionOptions {
  readonly tableName: string | undefined
  readonly namespace: string
  readonly region?: string | undefined
  readonly endpoint?: string | undefined
}

/** The store, and a client for requests that the store does not offer, such as `Scan` and `DescribeTable`. */
export interface Connection {
  readonly store: Store
  readonly client: DynamoDBClient
  /** DynamoDB's time, from the answers to `client`. */
  readonly clock: TableClock
  readonly runtime: Runtime
  readonly tableName: string
  readonly namespace: string
}

/** Longer than the store's defaults: a user's machine is farther from DynamoDB than a function, and may have to log in first. */
const REQUEST_MS = 5000
const TOTAL_MS = 15_000
/** The store's default, so that `expired` means that the next caller can take over. */
const CLOCK_GUARD_MS = 1000

/** @throws AlonceError `CONFIG_INVALID` */
export function connect(options: ConnectionOptions): Connection {
  const { tableName, namespace, region, endpoint } = options
  const clientConfig: DynamoDBClientConfig = {
    ...(region !== undefined && { region }),
    ...(endpoint !== undefined && { endpoint }),
  }
  const bounds = { requestTimeoutMs: REQUEST_MS, totalTimeoutMs: TOTAL_MS }
  const store = dynamodbStore({ tableName, namespace, clientConfig, ...bounds })
  // `requestTimeout` ends with the headers.
  const requestHandler = {
    connectionTimeout: REQUEST_MS,
    socketTimeout: REQUEST_MS,
    requestTimeout: REQUEST_MS,
    throwOnRequestTimeout: true,
  }
  const client = new DynamoDBClient({ ...clientConfig, requestHandler })
  const clock = new TableClock(systemRuntime.clock, CLOCK_GUARD_MS)
  return { store, client, clock, runtime: systemRuntime, tableName: tableName ?? '', namespace }
}

/** Sends a request once. The SDK retries it. @throws AlonceError as the store does */
export async function send<Output>({ client, clock, runtime, tableName }: Connection, command: object): Promise<Output> {
  const log = new RequestLog(new Call(runtime, TOTAL_MS, {}), clock)
  const output = await withStoreErrors(tableName, throughClient(client)(command, log))
  if (!log.isForeign) return output as Output
  const message = 'A proxy has answered, not DynamoDB, or has dropped the header "x-amzn-requestid". Check it, and try again.'
  throw new AlonceError('STORE_UNAVAILABLE', message)
}

/** Turns the SDK's errors, and those of the store that they have caused, into errors for operators. @throws AlonceError */
export async function withStoreErrors<T>(tableName: string, request: Promise<T>): Promise<T> {
  try {
    return await request
  } catch (error) {
    if (error instanceof UsageError) throw error
    if (isAlonceError(error) && (error.cause === undefined || !error.code.startsWith('STORE_'))) throw error
    const cause = isAlonceError(error) ? error.cause : error
    const verdict = judge(cause, tableName)
    if (verdict.kind === 'fatal' || verdict.kind === 'stale') throw forOperators(verdict.error, cause, tableName)
    throw new AlonceError(
      'STORE_UNAVAILABLE',
      `${whyUnanswered(cause, 'DynamoDB')} Check the network, --region and --endpoint.`,
      { cause },
    )
  }
}

/** The errors that mean "not this request". All others about credentials mean that no request will be served. */
const FORBIDDEN: ReadonlySet<string> = new Set(['AccessDeniedException', 'AccessDenied', 'NotAuthorizedException'])

/** Whether DynamoDB knows the caller, and refuses only this request. */
export const isForbidden = (error: AlonceError): boolean =>
  error.code === 'STORE_DENIED' && FORBIDDEN.has((error.cause as SocketError | undefined)?.name ?? '')

/** The library's messages name its options. People at a terminal have flags and commands. */
function forOperators(error: AlonceError, cause: unknown, tableName: string): AlonceError {
  const { name = '' } = cause as SocketError
  if (error.code === 'CONFIG_INVALID') return configInvalid('--region', 'is missing: give it, or set AWS_REGION.')
  if (error.code === 'STORE_NOT_FOUND') {
    const message = `The table "${tableName}" does not exist in this account and region. Check --table and --region.`
    return new AlonceError('STORE_NOT_FOUND', message, { cause })
  }
  if (error.code !== 'STORE_DENIED' || isForbidden(error)) return error
  const problem = /^(Credentials|Token)ProviderError$/.test(name)
    ? 'There are no AWS credentials here.'
    : `AWS does not accept the credentials (${name}).`
  return new AlonceError('STORE_DENIED', `${problem} Log in, or set AWS_PROFILE.`, { cause })
}
