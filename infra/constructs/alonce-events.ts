import { type IMetric, MathExpression, Metric, type MetricOptions, Stats } from 'aws-cdk-lib/aws-cloudwatch'
import { Duration } from 'aws-cdk-lib/core'
import { configInvalid } from '../../lib/errors.ts'
import type { EventName } from '../../lib/events.ts'
import { dimensionValue } from '../../lib/integrations/dimension.ts'

/** Where `alonce/powertools` writes a function's metrics. The values are those of its `Metrics`, or of its environment. */
export interface EventSource {
  /** `POWERTOOLS_METRICS_NAMESPACE` */
  readonly namespace: string
  /** `POWERTOOLS_SERVICE_NAME` */
  readonly service: string
}

export interface EventMetricOptions extends MetricOptions {
  /** Default: all operations of the service. */
  readonly operation?: string | undefined
}

/** Neither may contain quotes, because they are part of a query. */
const NAMESPACE = /^[\w./#:-]{1,255}$/
const SERVICE = /^[\w.:/ -]{1,255}$/
const OPERATION = /^[^'"\\]{1,255}$/

/**
 * Metrics of a service. Its functions must pass `powertoolsEvents({ logger, metrics })` as `onEvent`.
 *
 * Without an operation, a metric is a query of Metrics Insights over all operations. Both kinds can have alarms.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export class AlonceEvents {
  readonly source: EventSource

  constructor({ namespace, service }: EventSource) {
    if (!NAMESPACE.test(namespace ?? ''))
      throw configInvalid('namespace', 'must be a CloudWatch namespace of letters, digits and ". - _ / # :".')
    if (!SERVICE.test(service ?? ''))
      throw configInvalid('service', 'must be the name of a service, of letters, digits, spaces and ". - _ / :".')
    this.source = { namespace, service }
  }

  /** A lock was held by another caller. */
  metricContention(options: MetricOptions = {}): Metric {
    return this.#lock('held', options)
  }

  /** A duplicate got the stored result. */
  metricReplays(options: EventMetricOptions = {}): IMetric {
    return this.#once('replayed', options)
  }

  /** A duplicate was rejected, because the first call was still running. */
  metricRejections(options: EventMetricOptions = {}): IMetric {
    return this.#once('rejected', options)
  }

  /** A key was used with another payload: a bug in a client. */
  metricMismatches(options: EventMetricOptions = {}): IMetric {
    return this.#once('mismatch', options)
  }

  /** An attempt took over from one that crashed. */
  metricTakeovers(options: EventMetricOptions = {}): IMetric {
    return this.#once('took-over', options)
  }

  /** How long locks were held, in milliseconds. */
  metricHeldDuration(options: MetricOptions = {}): Metric {
    const released = { kind: 'lock', event: 'released' }
    return this.#metric('AlonceHeldDuration', released, { statistic: Stats.percentile(99), ...options })
  }

  /** A lease was lost, so an effect may have happened twice. */
  metricLost(options: MetricOptions = {}): IMetric {
    return this.#query("event = 'lost'", { label: 'lost', ...options })
  }

  /** A result could not be stored, so the operation may run again. */
  metricCompletionFailures(options: EventMetricOptions = {}): IMetric {
    return this.#once('completion-failed', options)
  }

  /** A checkpoint could not be stored, so its step may run again. */
  metricCheckpointFailures(options: EventMetricOptions = {}): IMetric {
    return this.#once('checkpoint-failed', options)
  }

  /** A refusal was made final, though a step may have paid. */
  metricRefusalsInDoubt(options: EventMetricOptions = {}): IMetric {
    return this.#once('refused-in-doubt', options)
  }

  /** Code ran without protection, because the store did not answer (`onStoreUnavailable: 'run-unprotected'`). */
  metricUnprotectedRuns(options: MetricOptions = {}): IMetric {
    return this.#query("event = 'run-unprotected'", { label: 'run-unprotected', ...options })
  }

  /** All events of locks (`lock`) or operations (`once`), as one line each. Only for graphs: an alarm needs a single line. */
  metricEvents(kind: 'lock' | 'once', options: MetricOptions = {}): IMetric {
    return this.#query(`kind = '${kind}' GROUP BY event`, { label: '', ...options })
  }

  #lock(event: EventName, options: MetricOptions): Metric {
    return this.#metric('AlonceEvents', { kind: 'lock', event }, { statistic: Stats.SUM, ...options })
  }

  #once(event: EventName, { operation, ...options }: EventMetricOptions): IMetric {
    if (operation === undefined) return this.#query(`event = '${event}'`, { label: event, ...options })
    if (!OPERATION.test(operation)) throw configInvalid('operation', 'must be the name of an operation, without quotes.')
    const dimensions = { kind: 'once', event, operation: dimensionValue(operation) }
    return this.#metric('AlonceEvents', dimensions, { statistic: Stats.SUM, ...options })
  }

  #metric(metricName: string, dimensions: { readonly [name: string]: string }, options: MetricOptions): Metric {
    const { namespace, service } = this.source
    return new Metric({ namespace, metricName, ...options, dimensionsMap: { service, ...dimensions, ...options.dimensionsMap } })
  }

  /** Metrics Insights has no `OR`, and an alarm can have only one query. So each event has its own metric. */
  #query(where: string, { period, label, color, statistic = Stats.SUM, ...others }: MetricOptions): MathExpression {
    const ignored = /^sum$/i.test(statistic)
      ? (['account', 'region', 'dimensionsMap'] as const).find((name) => others[name] !== undefined)
      : 'statistic'
    if (ignored) throw configInvalid(ignored, 'does not apply to a query over all operations. Leave it out.')
    const { namespace, service } = this.source
    return new MathExpression({
      expression: `SELECT SUM(AlonceEvents) FROM "${namespace}" WHERE service = '${service}' AND ${where}`,
      period: period ?? Duration.minutes(5),
      ...(label !== undefined && { label }),
      ...(color !== undefined && { color }),
    })
  }
}
