import { type IMetric, MathExpression, type Metric, type MetricOptions, Stats } from 'aws-cdk-lib/aws-cloudwatch'
import { type ITableV2, Operation } from 'aws-cdk-lib/aws-dynamodb'
import type { Grant, IGrantable } from 'aws-cdk-lib/aws-iam'
import type { IKey } from 'aws-cdk-lib/aws-kms'
import { Construct } from 'constructs'
import { configInvalid } from '../../lib/errors.ts'
import { AlonceAlarms, type AlonceAlarmsProps } from './alonce-alarms.ts'
import { grantInspect, grantOperate, grantUse, type UseOptions } from './grants.ts'

/** The part of a Lambda function that `protect` changes. */
export interface Protectable extends IGrantable {
  /** The same for all `SingletonFunction`s that stand for one function. */
  readonly permissionsNode?: object
  addEnvironment(name: string, value: string): unknown
}

export interface ProtectOptions extends UseOptions {
  /** The environment variable for the table's name. Default: `ALONCE_TABLE`. */
  readonly variable?: string | undefined
}

export type AlarmOptions = Omit<AlonceAlarmsProps, 'table'>

const VARIABLE = /^[A-Za-z]\w*$/
/** By their variables. CDK would replace one without a word, and the function would look for its records in an empty table. */
const tablesOf = new WeakMap<object, Map<string, string>>()

/** A table for Alonce, new or imported, with its grants, metrics and alarms. */
export abstract class AlonceTableAccess extends Construct {
  /** CDK's own construct, for everything that this class does not offer. */
  abstract readonly table: ITableV2
  /** The table's customer-managed key, if it has one. */
  abstract readonly encryptionKey: IKey | undefined

  get tableName(): string {
    return this.table.tableName
  }

  get tableArn(): string {
    return this.table.tableArn
  }

  /**
   * Gives a function access to the table: puts its name into the environment variable `ALONCE_TABLE`, and calls `grantUse`.
   *
   * @throws AlonceError `CONFIG_INVALID`
   */
  protect(fn: Protectable, { variable = 'ALONCE_TABLE', ...use }: ProtectOptions = {}): Grant {
    if (!VARIABLE.test(variable)) throw configInvalid('variable', 'must be the name of an environment variable.')
    const identity = fn.permissionsNode ?? fn
    const tables = tablesOf.get(identity) ?? new Map<string, string>()
    if ((tables.get(variable) ?? this.tableName) !== this.tableName)
      throw configInvalid('variable', `is ${variable}, which names another table for this function. Give this one another.`)
    tablesOf.set(identity, tables.set(variable, this.tableName))
    fn.addEnvironment(variable, this.tableName)
    return this.grantUse(fn, use)
  }

  /**
   * Allows exactly the requests that the library sends, on this table and its key. With `leadingKeys`, only on those partition
   * keys.
   *
   * @throws AlonceError `CONFIG_INVALID`
   */
  grantUse(grantee: IGrantable, options: UseOptions = {}): Grant {
    return grantUse(this, grantee, options)
  }

  /** Lets people and the command line read all records, stored results included. */
  grantInspect(grantee: IGrantable): Grant {
    return grantInspect(this, grantee)
  }

  /** For people on duty: `grantInspect` and `grantUse` together, to break locks and forget records. */
  grantOperate(grantee: IGrantable): Grant {
    return grantOperate(this, grantee)
  }

  /** Refused conditional writes: held locks, duplicates and replays. `AlonceEvents` tells them apart. */
  metricRefusals(options: MetricOptions = {}): Metric {
    return this.table.metricConditionalCheckFailedRequests(options)
  }

  /** Throttled requests: one key is too hot, or the table's maximum is too low. */
  metricThrottles(options: MetricOptions = {}): IMetric {
    return sumOverOperations(this.table, 'ThrottledRequests', options)
  }

  /** Failures inside DynamoDB. The library sends these requests again. */
  metricSystemErrors(options: MetricOptions = {}): IMetric {
    return sumOverOperations(this.table, 'SystemErrors', options)
  }

  /** Requests refused because a transaction was writing the same item. The library sends them again. */
  metricConflicts(options: MetricOptions = {}): Metric {
    return this.table.metric('TransactionConflict', { statistic: 'Sum', ...options })
  }

  /** How long DynamoDB takes for a conditional write, in milliseconds, without the network. */
  metricLatency(options: MetricOptions = {}): Metric {
    const dimensionsMap = { TableName: this.tableName, Operation: Operation.UPDATE_ITEM }
    return this.table.metricSuccessfulRequestLatency({ dimensionsMap, ...options })
  }

  /** Write units. One key can use 1,000 per second. */
  metricWriteUnits(options: MetricOptions = {}): Metric {
    return this.table.metricConsumedWriteCapacityUnits(options)
  }

  /** Alarms on this table, and on the events of the services that use it. */
  alarms(options: AlarmOptions = {}): AlonceAlarms {
    return new AlonceAlarms(this, 'Alarms', { ...options, table: this })
  }
}

/** The library's requests. DynamoDB's metrics have these names in the dimension `Operation`. */
const OPERATIONS = [Operation.GET_ITEM, Operation.QUERY, Operation.UPDATE_ITEM, Operation.TRANSACT_WRITE_ITEMS]

/**
 * The sum over the library's requests. CDK's own metric adds them with `+`, which has no result if one of them has no data, and
 * DynamoDB sends no data while there are no errors. Besides, two of CDK's sums do not fit into one graph.
 */
function sumOverOperations(
  table: ITableV2,
  metricName: 'ThrottledRequests' | 'SystemErrors',
  { period, label, color }: MetricOptions,
): MathExpression {
  const prefix = metricName.charAt(0).toLowerCase() + metricName.slice(1)
  const metrics = OPERATIONS.map((operation): [string, Metric] => {
    const dimensionsMap = { TableName: table.tableName, Operation: operation }
    const metric = table.metric(metricName, { dimensionsMap, statistic: Stats.SUM })
    return [`${prefix}${operation}`, metric]
  })
  return new MathExpression({
    expression: `SUM(FILL(METRICS("${prefix}"), 0))`,
    usingMetrics: Object.fromEntries(metrics),
    label: label ?? metricName,
    ...(period && { period }),
    ...(color !== undefined && { color }),
  })
}
