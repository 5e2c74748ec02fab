import {
  Alarm,
  type AlarmProps,
  ComparisonOperator,
  type IAlarmAction,
  type IMetric,
  TreatMissingData,
} from 'aws-cdk-lib/aws-cloudwatch'
import { Construct } from 'constructs'
import { refuseUnknown } from '../../lib/check.ts'
import { AlonceEvents, type EventSource } from './alonce-events.ts'

/** The metrics of a table that have alarms. */
export interface TableMetrics {
  metricThrottles(): IMetric
  metricSystemErrors(): IMetric
}

export interface AlonceAlarmsProps {
  readonly table: TableMetrics
  /** The services that use the table and send their events to CloudWatch (`alonce/powertools`). Default: none. */
  readonly services?: readonly EventSource[] | undefined
  /** Actions of all alarms. Default: none; the alarms are only shown in CloudWatch. */
  readonly actions?: readonly IAlarmAction[] | undefined
}

type AlarmSettings = Pick<AlarmProps, 'metric' | 'threshold' | 'alarmDescription'> & Partial<AlarmProps>

/** Alarms for problems that need a person. Contention, duplicates and replays are normal, so they are only on the dashboard. */
export class AlonceAlarms extends Construct {
  readonly all: readonly Alarm[]

  constructor(scope: Construct, id: string, props: AlonceAlarmsProps) {
    super(scope, id)
    refuseUnknown({ ...props }, 'AlonceAlarms', ['table', 'services', 'actions'])
    const { table, services = [], actions = [] } = props
    const distinct = new Map(services.map((source) => [`${source.namespace} ${source.service}`, source]))
    this.all = [
      this.#alarm('Throttled', {
        metric: table.metricThrottles(),
        threshold: 1,
        evaluationPeriods: 2,
        alarmDescription:
          "DynamoDB throttles requests to Alonce's table: one key needs more than 1,000 write units per second, or the table's maximum is too low.",
      }),
      this.#alarm('SystemErrors', {
        metric: table.metricSystemErrors(),
        threshold: 5,
        evaluationPeriods: 2,
        alarmDescription: 'Requests fail inside DynamoDB. The library retries them. Check AWS Health.',
      }),
      ...[...distinct.values()].flatMap((source) => this.#eventAlarms(new AlonceEvents(source))),
    ]
    for (const alarm of this.all) alarm.addAlarmAction(...actions)
  }

  /** After each of these events, an effect may happen twice, or is denied though it has happened. */
  #eventAlarms(events: AlonceEvents): Alarm[] {
    const { service, namespace } = events.source
    const name = this.node.tryFindChild(`Lost-${service}`) ? `${service}-${namespace}` : service
    const alarms: { readonly [id: string]: readonly [IMetric, string] } = {
      Lost: [events.metricLost(), 'a lease was lost, and another caller may have taken over'],
      CompletionFailed: [events.metricCompletionFailures(), 'a result could not be stored, so the operation may run again'],
      CheckpointFailed: [events.metricCheckpointFailures(), 'a checkpoint could not be stored, so its step may run again'],
      RefusedInDoubt: [events.metricRefusalsInDoubt(), 'a caller was refused for good, though a step may have paid'],
      RunUnprotected: [events.metricUnprotectedRuns(), 'code ran without protection, because the table did not answer'],
    }
    return Object.entries(alarms).map(([id, [metric, problem]]) => {
      const alarmDescription = `${service}: ${problem}. Search the log of ${service} for "alonce".`
      return this.#alarm(`${id}-${name}`, { metric, threshold: 1, alarmDescription })
    })
  }

  #alarm(id: string, props: AlarmSettings): Alarm {
    return new Alarm(this, id, {
      evaluationPeriods: 1,
      comparisonOperator: ComparisonOperator.GREATER_THAN_OR_EQUAL_TO_THRESHOLD,
      treatMissingData: TreatMissingData.NOT_BREACHING,
      ...props,
    })
  }
}
