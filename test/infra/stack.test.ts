import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Template as Assertions, Match } from 'aws-cdk-lib/assertions'
import { App, Validations } from 'aws-cdk-lib/core'
import { AwsSolutionsChecks, ServerlessChecks } from 'cdk-nag'
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from 'vitest'
import { AlonceStack } from '../../infra/stacks/alonce-stack.ts'
import { dynamodbMissing, testTable } from '../support/dynamodb-table.ts'
import { type Policy, resolve } from './cloud.ts'
import { cdk } from './command.ts'
import { runDeployed } from './deployed-function.ts'
import { FUNCTIONS, needsOf } from './function-source.ts'
import { mayAlarm } from './simulated-iam.ts'
import { type Assembly, newAssembly, ofType, only, type Resource, ROOT, removeFolders, type Template } from './synthesis.ts'

let assembly: Assembly
let template: Template
let assertions: Assertions

beforeAll(() => {
  assembly = newAssembly()
  template = assembly.app.synth().getStackByName('Alonce').template as Template
  assertions = Assertions.fromJSON(template as unknown as { [name: string]: unknown })
})
afterEach(() => {
  vi.restoreAllMocks()
})
afterAll(removeFolders)

const functionOf = (name: string): [string, Resource] => {
  const found = ofType(template, 'AWS::Lambda::Function').find(([id]) => id.toLowerCase().startsWith(name))
  if (!found) throw new Error(`no function ${name}`)
  return found
}
const variablesOf = (name: string) =>
  resolve(template, (functionOf(name)[1].Properties['Environment'] as { Variables: object }).Variables) as {
    [variable: string]: string
  }

describe('each function', () => {
  test.each(FUNCTIONS)(
    '%s has its variables, its exported handler, and the version of Node that it is bundled for',
    async (name) => {
      const needs = await needsOf(name)
      const [, { Properties }] = functionOf(name)
      expect(needs.variables.length).toBeGreaterThan(2)
      expect(Object.keys(variablesOf(name)).sort()).toEqual(needs.variables)
      for (const value of Object.values(variablesOf(name))) expect(value).not.toBe('')
      expect(needs.exports).toContain((Properties['Handler'] as string).replace(/^index\./, ''))
      expect(Properties).toMatchObject({ Runtime: `nodejs${needs.node}.x`, Architectures: ['arm64'] })
    },
  )

  test.each(FUNCTIONS)('%s has a bundle without the AWS SDK', (name) => {
    const code = readFileSync(join(bundleOf(name), 'index.mjs'), 'utf8')
    expect(readdirSync(bundleOf(name))).toEqual(['index.mjs'])
    expect(code).toMatch(/from "@aws-sdk\/client-dynamodb"/)
    expect(code).not.toContain('node_modules/@aws-sdk')
    expect(code).not.toContain(ROOT)
  })

  test.each(FUNCTIONS)('%s has a trigger that sends the event of its handler', async (name) => {
    const [id] = functionOf(name)
    const triggers: { readonly [event: string]: () => void } = {
      APIGatewayProxyEventV2: () =>
        assertions.hasResourceProperties('AWS::ApiGatewayV2::Integration', {
          PayloadFormatVersion: '2.0',
          IntegrationUri: { 'Fn::GetAtt': [id, 'Arn'] },
        }),
      // So that SQS keeps only the messages that failed.
      SQSEvent: () =>
        assertions.hasResourceProperties('AWS::Lambda::EventSourceMapping', {
          FunctionName: { Ref: id },
          FunctionResponseTypes: ['ReportBatchItemFailures'],
        }),
      // The handler reads the event's time, so the rule must not replace the event.
      ScheduledEvent: () =>
        assertions.hasResourceProperties('AWS::Events::Rule', {
          ScheduleExpression: Match.stringLikeRegexp('^cron'),
          Targets: [{ Arn: { 'Fn::GetAtt': [id, 'Arn'] }, Input: Match.absent(), InputTransformer: Match.absent() }],
        }),
    }
    const { events } = await needsOf(name)
    expect(events).toHaveLength(1)
    for (const event of events) triggers[event]?.()
    expect(triggers).toHaveProperty(events[0] ?? '')
  })

  test.each(FUNCTIONS)('%s can be invoked only by its trigger', (name) => {
    const [id] = functionOf(name)
    const invokers = ofType(template, 'AWS::Lambda::Permission')
      .filter(([, { Properties }]) => JSON.stringify(Properties['FunctionName']).includes(id))
      .map(([, { Properties }]) => Properties['Principal'])
    const expected = { payments: ['apigateway.amazonaws.com'], orders: [], settlement: ['events.amazonaws.com'] }
    expect(invokers).toEqual(expected[name])
  })
})

describe('the stack', () => {
  test('POST /payments needs signed requests, is throttled, and is logged', () => {
    assertions.resourceCountIs('AWS::ApiGatewayV2::Route', 1)
    assertions.hasResourceProperties('AWS::ApiGatewayV2::Route', { RouteKey: 'POST /payments', AuthorizationType: 'AWS_IAM' })
    assertions.hasResourceProperties('AWS::ApiGatewayV2::Stage', {
      DefaultRouteSettings: { ThrottlingRateLimit: 100, ThrottlingBurstLimit: 200 },
      AccessLogSettings: { DestinationArn: Match.anyValue(), Format: Match.stringLikeRegexp('requestId') },
    })
  })

  test('messages have six times the function’s time-out, and five attempts', () => {
    const timeout = functionOf('orders')[1].Properties['Timeout'] as number
    assertions.hasResourceProperties('AWS::SQS::Queue', {
      VisibilityTimeout: 6 * timeout,
      RedrivePolicy: { maxReceiveCount: 5, deadLetterTargetArn: Match.anyValue() },
    })
  })

  test('the settlement’s lease ends before Lambda retries after one minute', () => {
    expect(Number(variablesOf('settlement')['SETTLEMENT_LEASE_MS'])).toBeLessThan(60_000)
  })

  test('the tables have a customer-managed key, and are protected against deletion', () => {
    const tables = ofType(template, 'AWS::DynamoDB::GlobalTable')
    expect(tables).toHaveLength(2)
    for (const [, table] of tables) {
      expect(table).toMatchObject({
        DeletionPolicy: 'Retain',
        Properties: { SSESpecification: { SSEType: 'KMS' }, Replicas: [{ DeletionProtectionEnabled: true }] },
      })
    }
    assertions.hasResourceProperties('AWS::KMS::Key', { EnableKeyRotation: true })
  })

  test('O1 an alarm may publish to the topic, and the given address is subscribed to it', async () => {
    const policy = resolve(template, only(template, 'AWS::SNS::TopicPolicy').Properties['PolicyDocument']) as Policy
    const topicArn = resolve(template, { Ref: ofType(template, 'AWS::SNS::Topic')[0]?.[0] }) as string
    expect(await mayAlarm(policy, topicArn)).toBe(true)
    expect(await mayAlarm(policy, topicArn, '999999999999')).toBe(false)
    const denials = { ...policy, Statement: policy.Statement.filter(({ Effect }) => Effect === 'Deny') }
    expect(await mayAlarm(denials, topicArn)).toBe(false)
    assertions.hasResourceProperties('AWS::SNS::Subscription', { Protocol: 'email', Endpoint: 'on-call@shop.example' })
    const unnamed = () => new AlonceStack(new App(), 'Alonce', { paymentProviderUrl: 'https://p.example', alarmEmail: 'nobody' })
    expect(unnamed).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'alarmEmail' }))
  })

  test('O2 one passing error wakes nobody; errors that stay, a dead letter and a lost lease do', () => {
    // Per period of five minutes: failed invocations, and all of them.
    expect(
      wakes('Errors-orders', [
        [0, 50],
        [1, 50],
        [0, 50],
        [0, 50],
      ]),
    ).toBe(false)
    expect(
      wakes('Errors-settlement', [
        [0, 0],
        [1, 1],
        [0, 1],
        [0, 0],
      ]),
    ).toBe(false)
    expect(
      wakes('Errors-payments', [
        [0, 900],
        [90, 900],
        [80, 900],
        [120, 900],
      ]),
    ).toBe(true)
    for (const alarm of ['DeadLetters-orders', 'DeadLetters-settlement', 'Lost-payments', 'Lost-orders', 'Lost-settlement'])
      expect(alarmOf(alarm), alarm).toMatchObject({ Threshold: 1, EvaluationPeriods: 1 })
  })

  test('O1 payments that are answered with 503, and so are no errors of their function, wake somebody too', () => {
    expect(wakes('ServerErrors', Array(3).fill([20, 20]))).toBe(true)
    expect(JSON.stringify(alarmOf('ServerErrors')['Metrics'])).toMatch(/"MetricName":"5xx".*"MetricName":"Count"/)
  })

  test('O4 the queue’s consumer has a bound on its concurrency', () => {
    assertions.hasResourceProperties('AWS::Lambda::EventSourceMapping', { ScalingConfig: { MaximumConcurrency: 20 } })
  })

  test('all alarms notify the topic', () => {
    const alarms = ofType(template, 'AWS::CloudWatch::Alarm')
    expect(alarms.length).toBeGreaterThan(15)
    for (const [, { Properties }] of alarms)
      expect(Properties['AlarmActions']).toEqual([{ Ref: expect.stringMatching(/^AlarmTopic/) }])
  })

  test('synthesis needs no look-ups, no custom resources and no Docker', () => {
    expect(ofType(template, 'AWS::CloudFormation::CustomResource')).toEqual([])
    expect(Object.values(template.Resources).filter(({ Type }) => Type.startsWith('Custom::'))).toEqual([])
    expect(assembly.app.synth().manifest.missing).toBeUndefined()
    const { dockerImages } = JSON.parse(readFileSync(join(assembly.folder, 'Alonce.assets.json'), 'utf8')) as {
      dockerImages: object
    }
    expect(dockerImages).toEqual({})
  })

  test('a wrong provider URL is refused', () => {
    const make = (paymentProviderUrl: string) => () => new AlonceStack(new App(), 'Alonce', { paymentProviderUrl })
    expect(make('undefined')).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'paymentProviderUrl' }))
    expect(make('https://api.provider.example/v1')).toThrow(/without a path/)
    // `fetch` would refuse every call, and the template would show the password.
    expect(make('https://shop:hunter2@api.provider.example')).toThrow(/^(?!.*hunter2).*password/s)
  })

  test('has not changed', () => {
    // The code's name is a hash that changes with each line of the library.
    const stable = JSON.stringify(template, null, 2).replace(/[0-9a-f]{64}\.zip/g, '<code>.zip')
    expect(stable).toMatchSnapshot()
  })
})

describe('cdk synth', () => {
  test('gives the same files each time', { tags: 'slow' }, () => {
    const again = newAssembly()
    again.app.synth()
    const files = (folder: string) => readdirSync(folder).sort()
    expect(files(again.folder)).toEqual(files(assembly.folder))
    for (const file of ['Alonce.template.json', 'Alonce.assets.json', 'manifest.json']) {
      expect(readFileSync(join(again.folder, file), 'utf8')).toBe(readFileSync(join(assembly.folder, file), 'utf8'))
    }
  })

  test('works without network and credentials, and gives the same stack', { tags: 'slow' }, async () => {
    const { output, folder } = await cdk('synth', '--quiet', '--context', 'alonce:alarmEmail=on-call@shop.example')
    expect(output).not.toMatch(/notices|telemetry/i)
    const synthesized = JSON.parse(readFileSync(join(folder, 'Alonce.template.json'), 'utf8')) as Template
    expect(withoutMetadata(synthesized)).toEqual(withoutMetadata(template))
  })
})

describe('the rules of cdk-nag', () => {
  const findings = (): string[] => {
    const { app, folder } = newAssembly()
    Validations.of(app).addPlugins(new AwsSolutionsChecks(app), new ServerlessChecks(app))
    const failed = vi.spyOn(console, 'error').mockReturnValue()
    try {
      app.synth()
      return []
    } catch {
      const report = JSON.parse(readFileSync(join(folder, 'validation-report.json'), 'utf8')) as {
        pluginReports: { violations: { ruleName: string; violatingConstructs: { constructPath: string }[] }[] }[]
      }
      const violations = report.pluginReports.flatMap((plugin) => plugin.violations)
      return violations.flatMap(({ ruleName, violatingConstructs }) =>
        violatingConstructs.map(({ constructPath }) => `${ruleName} ${constructPath}`),
      )
    } finally {
      failed.mockRestore()
    }
  }

  test('have no finding that is not acknowledged', () => {
    expect(findings()).toEqual([])
  })

  test('each acknowledgement has a finding and a reason', { tags: 'slow' }, () => {
    const acknowledged: { readonly id: string; readonly reason?: string }[] = []
    vi.spyOn(Validations.prototype, 'acknowledge').mockImplementation((...rules) => void acknowledged.push(...rules))
    const found = new Set(findings().map((finding) => finding.split(' ')[0] ?? ''))
    expect(new Set(acknowledged.map(({ id }) => id))).toEqual(found)
    expect(found.size).toBeGreaterThan(3)
    for (const { reason = '' } of acknowledged) expect(reason.length).toBeGreaterThan(30)
  })
})

describe.skipIf(dynamodbMissing)(`the deployed bundle (${dynamodbMissing ?? 'running'})`, () => {
  test('sends the metrics that the alarms and the dashboard show', async () => {
    const { tableName } = await testTable()
    const tables = { ALONCE_TABLE: tableName, ORDERS_TABLE: tableName }
    const body = JSON.stringify({ orderId: 'o-1', merchantId: 'm-1', amountMinor: 100, day: '2026-11-23' })
    const batch = { Records: [{ messageId: '1', body, eventSource: 'aws:sqs' }] }
    const orders = await runDeployed(bundleOf('orders'), { ...variablesOf('orders'), ...tables }, [batch, batch])
    expect(orders.results).toEqual([{ batchItemFailures: [] }, { batchItemFailures: [] }])
    const night = { time: '2026-11-24T01:00:00Z' }
    const settlement = await runDeployed(bundleOf('settlement'), { ...variablesOf('settlement'), ...tables }, [night])
    expect(settlement.results).toEqual([{ day: '2026-11-23', outcome: 'settled', merchants: 1 }])

    const sent = [...orders.metrics, ...settlement.metrics]
    expect(sent).toContainEqual({
      namespace: 'Alonce',
      name: 'AlonceEvents',
      dimensions: { service: 'orders', kind: 'once', event: 'replayed', operation: 'book-order' },
    })
    for (const shown of shownMetrics()) expect(sent).toContainEqual(shown)
    for (const query of shownQueries()) {
      expect(
        sent.filter((metric) => metric.namespace === query.namespace && query.where.every((name) => name in metric.dimensions)),
      ).not.toEqual([])
    }
  })
})

function alarmOf(name: string): Resource['Properties'] {
  const found = ofType(template, 'AWS::CloudWatch::Alarm').find(([id]) => id.includes(name.replace('-', '')))
  if (!found) throw new Error(`no alarm ${name}`)
  return found[1].Properties
}

/** Whether the alarm's expression is above its threshold for as many periods in a row as it asks for. No data is no breach. */
function wakes(name: string, periods: readonly (readonly [errors: number, invocations: number])[]): boolean {
  const { Metrics, Threshold, EvaluationPeriods } = alarmOf(name) as {
    Metrics: { Expression?: string }[]
    Threshold: number
    EvaluationPeriods: number
  }
  const expression = Metrics.find(({ Expression }) => Expression)?.Expression
  expect(expression).toBe('100 * errors / invocations')
  const breaches = periods.map(([errors, invocations]) => (100 * errors) / invocations >= Threshold)
  return breaches.some(
    (_, index) => breaches.slice(index, index + EvaluationPeriods).filter(Boolean).length === EvaluationPeriods,
  )
}

/** The dashboard's metrics of the settlement, which the test runs. */
function shownMetrics() {
  const body = resolve(template, ofType(template, 'AWS::CloudWatch::Dashboard')[0]?.[1].Properties['DashboardBody']) as string
  const { widgets } = JSON.parse(body) as { widgets: { properties: { metrics?: unknown[][] } }[] }
  const lines = widgets.flatMap(({ properties }) => properties.metrics ?? []).filter(([namespace]) => namespace === 'Alonce')
  const shown = lines.map(([namespace, name, ...rest]) => {
    const pairs = rest.filter((value): value is string => typeof value === 'string')
    const dimensions = Object.fromEntries(
      pairs.flatMap((value, index) => (index % 2 === 0 ? [[value, pairs[index + 1] ?? '']] : [])),
    )
    return { namespace, name, dimensions }
  })
  const run = shown.filter(({ dimensions }) => dimensions['service'] === 'settlement')
  expect(run.length).toBeGreaterThan(0)
  return run
}

/** The namespaces and dimensions in the alarms' queries. */
function shownQueries() {
  const metrics = ofType(template, 'AWS::CloudWatch::Alarm').flatMap(
    ([, { Properties }]) => (Properties['Metrics'] ?? []) as { Expression?: string }[],
  )
  const queries = metrics
    .map(({ Expression = '' }) => /^SELECT SUM\(AlonceEvents\) FROM "(.+)" WHERE (.+)$/.exec(Expression))
    .filter((match) => match !== null)
  expect(queries.length).toBe(15)
  return queries.map(([, namespace, where = '']) => ({
    namespace,
    where: [...where.matchAll(/(\w+) = '/g)].map(([, name = '']) => name),
  }))
}

/** The folder with the function's bundle. */
function bundleOf(name: string): string {
  const { S3Key } = functionOf(name)[1].Properties['Code'] as { S3Key: string }
  return join(assembly.folder, `asset.${S3Key.replace(/\.zip$/, '')}`)
}

/** The command adds the constructs' paths as metadata. */
const withoutMetadata = (made: Template): object =>
  Object.fromEntries(
    Object.entries(made.Resources).map(([id, { Metadata: _, ...resource }]: [string, Resource & { Metadata?: unknown }]) => [
      id,
      resource,
    ]),
  )
