import type { LambdaContext } from '../../lease/invocation.ts'
import { type BatchOptions, batchSettings, checkHandler, type RecordHandler } from './options.ts'
import { type BatchResponse, runBatch, type Source } from './runner.ts'

export type { BatchOptions, RecordFailure } from './options.ts'
export type { BatchResponse } from './runner.ts'

/** What is used of an SQS message in Lambda's event. `SQSRecord` of `@types/aws-lambda` is one. */
export interface SqsRecord {
  readonly messageId: string
  readonly body: string
  readonly attributes: {
    readonly ApproximateReceiveCount: string
    readonly MessageGroupId?: string | undefined
    readonly SequenceNumber?: string | undefined
    readonly SentTimestamp?: string | undefined
  }
  readonly eventSourceARN: string
}

export interface SqsEvent<R = SqsRecord> {
  readonly Records: readonly R[]
}

/**
 * A Lambda handler for an SQS queue, standard or FIFO: each message runs once for its key, and the failed ones are returned,
 * so that only they are delivered again. The trigger must have `ReportBatchItemFailures` on: without it SQS deletes failed
 * messages with the others.
 *
 * Messages run `concurrency` at once. Those of a FIFO group run in order, and after a failure the rest of the group is returned
 * with it; duplicates of each other run once. A message that is in progress elsewhere is returned, and not run.
 *
 * @throws AlonceError `CONFIG_INVALID` at once. The handler itself rejects only for an event that is no batch, or an invocation that is over
 *
 * @example
 * export const handler = idempotentBatch(async (record) => ship(JSON.parse(record.body)), {
 *   store,
 *   operation: 'ship',
 *   key: (record) => JSON.parse(record.body).orderId,
 * })
 */
export function idempotentBatch<R extends SqsRecord = SqsRecord, C extends LambdaContext = LambdaContext>(
  recordHandler: RecordHandler<R, C>,
  options: BatchOptions<R>,
): (event: SqsEvent<R>, context: C) => Promise<BatchResponse> {
  checkHandler(recordHandler)
  const batch = { source: sqs, settings: batchSettings(options), handler: recordHandler }
  return async (event, context) => {
    const failures = await runBatch(batch, event, context)
    return { batchItemFailures: failures.map(({ itemIdentifier }) => ({ itemIdentifier })) }
  }
}

const sqs: Source<SqsRecord> = {
  name: 'aws:sqs',
  identifier: ({ messageId }) => messageId,
  // Messages of a standard queue may have a group as well (fair queues), and no order: only FIFO numbers them.
  group: ({ attributes, eventSourceARN }) => {
    if (eventSourceARN?.endsWith('.fifo') || attributes?.SequenceNumber !== undefined) return attributes?.MessageGroupId ?? ''
    // A parser may have dropped both.
    return eventSourceARN === undefined ? attributes?.MessageGroupId : undefined
  },
  isRetry: ({ attributes }) => Number(attributes?.ApproximateReceiveCount) > 1,
}

/** What is used of a Kinesis record in Lambda's event. `KinesisStreamRecord` of `@types/aws-lambda` is one. */
export interface KinesisRecord {
  /** Shard and sequence number. */
  readonly eventID?: string | undefined
  readonly kinesis: { readonly sequenceNumber: string; readonly partitionKey: string; readonly data: string }
}

/** What is used of a DynamoDB stream's record in Lambda's event. `DynamoDBRecord` of `@types/aws-lambda` is one. */
export interface DynamoDBStreamRecord {
  readonly eventID?: string | undefined
  readonly eventName?: 'INSERT' | 'MODIFY' | 'REMOVE' | undefined
  readonly dynamodb?:
    | {
        readonly SequenceNumber?: string | undefined
        readonly Keys?: object | undefined
        readonly NewImage?: object | undefined
        readonly OldImage?: object | undefined
      }
    | undefined
}

export interface KinesisEvent<R = KinesisRecord> {
  readonly Records: readonly R[]
}
export interface DynamoDBStreamEvent<R = DynamoDBStreamRecord> {
  readonly Records: readonly R[]
}

/**
 * As `idempotentBatch`, for a Kinesis stream: records of one partition key run in order. What is returned is the lowest
 * sequence number that failed, where Lambda starts again; what is done behind it is replayed then, and does not run.
 *
 * @throws AlonceError `CONFIG_INVALID` at once. The handler itself rejects only for an event that is no batch, or an invocation that is over
 */
export function idempotentKinesisBatch<R extends KinesisRecord = KinesisRecord, C extends LambdaContext = LambdaContext>(
  recordHandler: RecordHandler<R, C>,
  options: BatchOptions<R>,
): (event: KinesisEvent<R>, context: C) => Promise<BatchResponse> {
  return streamHandler(kinesis, recordHandler, options)
}

/** As `idempotentKinesisBatch`, for a DynamoDB stream: records of one item run in order. */
export function idempotentDynamoDBBatch<
  R extends DynamoDBStreamRecord = DynamoDBStreamRecord,
  C extends LambdaContext = LambdaContext,
>(
  recordHandler: RecordHandler<R, C>,
  options: BatchOptions<R>,
): (event: DynamoDBStreamEvent<R>, context: C) => Promise<BatchResponse> {
  return streamHandler(dynamodb, recordHandler, options)
}

function streamHandler<R, C extends LambdaContext>(
  source: Source<R>,
  recordHandler: RecordHandler<R, C>,
  options: BatchOptions<R>,
): (event: { readonly Records: readonly R[] }, context: C) => Promise<BatchResponse> {
  checkHandler(recordHandler)
  const batch = { source, settings: batchSettings(options), handler: recordHandler }
  return async (event, context) => {
    const failed = (await runBatch(batch, event, context)).map(({ itemIdentifier }) => itemIdentifier)
    // The checkpoint can't pass the lowest. It need not be the first: a wrapper may have sorted the records.
    const [lowest] = failed.sort(byNumber)
    return { batchItemFailures: lowest === undefined ? [] : [{ itemIdentifier: lowest }] }
  }
}

/** Sequence numbers are digits, more than a `number` holds. The empty one, for the whole batch, comes first. */
const byNumber = (a: string, b: string): number => (a.padStart(b.length, '0') < b.padStart(a.length, '0') ? -1 : 1)

const kinesis: Source<KinesisRecord> = {
  name: 'aws:kinesis',
  identifier: (record) => record.kinesis?.sequenceNumber,
  // Records whose keys a parser has dropped are one group, here and below.
  group: (record) => record.kinesis?.partitionKey ?? '',
  isRetry: () => false,
}

const dynamodb: Source<DynamoDBStreamRecord> = {
  name: 'aws:dynamodb',
  identifier: (record) => record.dynamodb?.SequenceNumber,
  group: (record) =>
    JSON.stringify(
      Object.entries(record.dynamodb?.Keys ?? {}).sort(([a], [b]) => (a < b ? -1 : 1)),
      (_, part) => (typeof part === 'bigint' ? String(part) : part),
    ),
  isRetry: () => false,
}
