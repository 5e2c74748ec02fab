import type { IHttpApi } from 'aws-cdk-lib/aws-apigatewayv2'
import {
  Alarm,
  type AlarmProps,
  ComparisonOperator,
  type IAlarmAction,
  type IMetric,
  MathExpression,
  TreatMissingData,
} from 'aws-cdk-lib/aws-cloudwatch'
import type { IFunction } from 'aws-cdk-lib/aws-lambda'
import type { IQueue } from 'aws-cdk-lib/aws-sqs'
import { Construct } from 'constructs'

export interface FunctionAlarmsProps {
  readonly functions: { readonly [name: string]: IFunction }
  /** Its function answers 503 while the provider or the table fails, which Lambda does not count as an error. */
  readonly api: IHttpApi
  readonly deadLetters: { readonly [name: string]: IQueue }
  readonly actions: readonly IAlarmAction[]
}

/** In percent, and how many periods of five minutes in a row. A retry makes good for a single error, so it wakes nobody. */
const ERROR_SHARE = { threshold: 5, evaluationPeriods: 3 } as const

/** Alarms for invocations and requests that keep failing, and for messages in dead-letter queues. */
export class FunctionAlarms extends Construct {
  constructor(scope: Construct, id: string, { functions, api, deadLetters, actions }: FunctionAlarmsProps) {
    super(scope, id)
    const alarms = [
      ...Object.entries(functions).map(([name, fn]) =>
        this.#alarm(`Errors-${name}`, {
          metric: errorShare(fn.metricErrors(), fn.metricInvocations()),
          ...ERROR_SHARE,
          alarmDescription: `${name}: more than ${ERROR_SHARE.threshold} % of its invocations have failed for 15 minutes. Check its log.`,
        }),
      ),
      this.#alarm('ServerErrors', {
        metric: errorShare(api.metricServerError(), api.metricCount({ statistic: 'Sum' })),
        ...ERROR_SHARE,
        alarmDescription: `The API has answered more than ${ERROR_SHARE.threshold} % of its requests with 5xx for 15 minutes. Check the log of payments.`,
      }),
      ...Object.entries(deadLetters).map(([name, queue]) =>
        this.#alarm(`DeadLetters-${name}`, {
          metric: queue.metricApproximateNumberOfMessagesVisible(),
          threshold: 1,
          evaluationPeriods: 1,
          alarmDescription: `${name}: there are events in its dead-letter queue, which keeps them for 14 days. Fix the cause, then redrive them; SQS can't for a function that is invoked asynchronously, so invoke it with each.`,
        }),
      ),
    ]
    for (const alarm of alarms) alarm.addAlarmAction(...actions)
  }

  #alarm(id: string, props: AlarmProps): Alarm {
    return new Alarm(this, id, {
      comparisonOperator: ComparisonOperator.GREATER_THAN_OR_EQUAL_TO_THRESHOLD,
      treatMissingData: TreatMissingData.NOT_BREACHING,
      ...props,
    })
  }
}

/** Without invocations there is no data. */
const errorShare = (errors: IMetric, invocations: IMetric): IMetric =>
  new MathExpression({
    expression: '100 * errors / invocations',
    usingMetrics: { errors, invocations },
    label: '% of invocations failed',
  })
