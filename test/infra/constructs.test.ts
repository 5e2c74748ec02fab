import { Template as Assertions, Match } from 'aws-cdk-lib/assertions'
import type { IMetric } from 'aws-cdk-lib/aws-cloudwatch'
import { SnsAction } from 'aws-cdk-lib/aws-cloudwatch-actions'
import { TableV2 } from 'aws-cdk-lib/aws-dynamodb'
import { Role, ServicePrincipal } from 'aws-cdk-lib/aws-iam'
import { Alias, Key } from 'aws-cdk-lib/aws-kms'
import { Code, Runtime, SingletonFunction } from 'aws-cdk-lib/aws-lambda'
import { Topic } from 'aws-cdk-lib/aws-sns'
import { Aspects, Aws, PhysicalName, PropertyInjectors, RemovalPolicy, Stack, type StackProps } from 'aws-cdk-lib/core'
import { afterAll, describe, expect, test, vi } from 'vitest'
import { AlonceDashboard, AlonceEvents, AlonceTable, type AlonceTableProps } from '../../infra/constructs/index.ts'
import { actionsOf, policiesOf, resolve } from './cloud.ts'
import { ofType, only, removeFolders, stackIn, type Template } from './synthesis.ts'

afterAll(removeFolders)

const REGION = 'eu-west-1'

function tableWith(props: AlonceTableProps = {}) {
  const { stack, template } = stackIn()
  return { stack, table: new AlonceTable(stack, 'Alonce', props), template }
}
const roleIn = (stack: Stack): Role => new Role(stack, 'Role', { assumedBy: new ServicePrincipal('lambda.amazonaws.com') })
const grantedTo = (template: Template) =>
  policiesOf(template, ofType(template, 'AWS::IAM::Role').find(([id]) => id.startsWith('Role'))?.[0] ?? '').flatMap(
    ({ Statement }) => Statement,
  )

describe('AlonceTable', () => {
  test('is on demand, with keys, TTL and recovery, and is retained when the stack is deleted', () => {
    const { template } = tableWith()
    expect(only(template(), 'AWS::DynamoDB::GlobalTable')).toMatchObject({
      DeletionPolicy: 'Retain',
      UpdateReplacePolicy: 'Retain',
      Properties: {
        BillingMode: 'PAY_PER_REQUEST',
        KeySchema: [
          { AttributeName: 'pk', KeyType: 'HASH' },
          { AttributeName: 'sk', KeyType: 'RANGE' },
        ],
        AttributeDefinitions: [
          { AttributeName: 'pk', AttributeType: 'S' },
          { AttributeName: 'sk', AttributeType: 'S' },
        ],
        TimeToLiveSpecification: { AttributeName: 'ttl', Enabled: true },
        Replicas: [{ DeletionProtectionEnabled: true, PointInTimeRecoverySpecification: { PointInTimeRecoveryEnabled: true } }],
      },
    })
  })

  test('has options for its name, maximum units and protection', () => {
    const props = {
      tableName: 'alonce-dev',
      maxReadRequestUnits: 50,
      maxWriteRequestUnits: 100,
      deletionProtection: false,
      pointInTimeRecovery: false,
      contributorInsights: true,
      removalPolicy: RemovalPolicy.DESTROY,
    }
    const { template } = tableWith(props)
    expect(only(template(), 'AWS::DynamoDB::GlobalTable')).toMatchObject({
      DeletionPolicy: 'Delete',
      Properties: {
        TableName: 'alonce-dev',
        WriteOnDemandThroughputSettings: { MaxWriteRequestUnits: 100 },
        Replicas: [
          {
            ContributorInsightsSpecification: { Enabled: true },
            DeletionProtectionEnabled: false,
            PointInTimeRecoverySpecification: { PointInTimeRecoveryEnabled: false },
            ReadOnDemandThroughputSettings: { MaxReadRequestUnits: 50 },
          },
        ],
      },
    })
  })

  test.each([undefined, REGION])('has a customer-managed key in a stack with the region %s', (region) => {
    const { stack, template } = stackIn(region)
    const key = new Key(stack, 'Key')
    new AlonceTable(stack, 'Alonce', { encryptionKey: key })
    const { Properties } = only(template(), 'AWS::DynamoDB::GlobalTable')
    const [keyId] = ofType(template(), 'AWS::KMS::Key')[0] ?? []
    expect(Properties).toMatchObject({
      SSESpecification: { SSEEnabled: true, SSEType: 'KMS' },
      Replicas: [{ SSESpecification: { KMSMasterKeyId: { 'Fn::GetAtt': [keyId, 'Arn'] } } }],
    })
  })

  test('is refused when an Aspect replicates it: two regions would each run a payment', () => {
    const { stack, template } = stackIn(REGION)
    new AlonceTable(stack, 'Alonce')
    Aspects.of(stack).add({ visit: (node) => node instanceof TableV2 && node.addReplica({ region: 'us-east-1' }) })
    expect(template).toThrow(/Alonce.*must not be replicated/)
  })

  test('a second table does not take the variable of the first: the function’s records would move to an empty table', () => {
    const { stack, table } = tableWith()
    const fn = { grantPrincipal: roleIn(stack), addEnvironment: () => undefined }
    const other = new AlonceTable(stack, 'Other')
    table.protect(fn)
    table.protect(fn)
    expect(() => other.protect(fn)).toThrow(/"variable" is ALONCE_TABLE/)
    other.protect(fn, { variable: 'LOCKS' })
  })

  test('singletons of one uuid are one function, and functions of one role are not', () => {
    const { stack, table } = tableWith()
    const props = { role: roleIn(stack), runtime: Runtime.NODEJS_26_X, handler: 'index.pay', code: Code.fromInline('//') }
    const other = new AlonceTable(stack, 'Other')
    table.protect(new SingletonFunction(stack, 'A', { ...props, uuid: 'one' }))
    other.protect(new SingletonFunction(stack, 'B', { ...props, uuid: 'two' }))
    expect(() => other.protect(new SingletonFunction(stack, 'C', { ...props, uuid: 'one' }))).toThrow(/names another table/)
  })

  test('the same table may be imported twice for one function', () => {
    const { stack } = tableWith()
    const addEnvironment = vi.fn()
    const fn = { grantPrincipal: roleIn(stack), addEnvironment }
    for (const id of ['A', 'B']) AlonceTable.fromTableName(stack, id, 'live').protect(fn)
    expect(addEnvironment).toHaveBeenLastCalledWith('ALONCE_TABLE', 'live')
  })

  test('protect sets the variable and grants the permissions', () => {
    const { stack, table, template } = tableWith()
    const variables = new Map<string, unknown>()
    const role = roleIn(stack)
    const fn = { grantPrincipal: role, addEnvironment: (name: string, value: string) => variables.set(name, value) }
    table.protect(fn)
    table.protect(fn, { variable: 'LOCKS', leadingKeys: ['default/lock/*'] })
    expect(Object.fromEntries(variables)).toEqual({ ALONCE_TABLE: table.tableName, LOCKS: table.tableName })
    expect(grantedTo(template())).toMatchObject([
      { Effect: 'Allow' },
      {
        Condition: {
          'ForAllValues:StringLike': { 'dynamodb:LeadingKeys': ['default/lock/*'] },
          Null: { 'dynamodb:LeadingKeys': 'false' },
        },
      },
    ])
  })

  test('grants nothing on the alias of a key: IAM would deny every call', () => {
    const { stack } = stackIn()
    const table = new AlonceTable(stack, 'Alonce', { encryptionKey: Alias.fromAliasName(stack, 'Key', 'alias/shop') })
    expect(() => table.grantUse(roleIn(stack))).toThrow(expect.objectContaining({ option: 'encryptionKey' }))
  })

  test('can be imported by name or ARN, with its key', () => {
    const { stack, template } = stackIn()
    const role = roleIn(stack)
    AlonceTable.fromTableName(stack, 'ByName', 'alonce').grantUse(role)
    const encryptionKey = Key.fromKeyArn(stack, 'Key', 'arn:aws:kms:eu-north-1:999999999999:key/k')
    const tableArn = 'arn:aws:dynamodb:eu-north-1:999999999999:table/far'
    const far = AlonceTable.fromTableAttributes(stack, 'ByArn', { tableArn, encryptionKey })
    far.grantUse(role)
    expect(far.tableName).toBe('far')
    const use = ['GetItem', 'Query', 'UpdateItem'].map((action) => `dynamodb:${action}`)
    const named = `arn:aws:dynamodb:${REGION}:111122223333:table/alonce`
    expect(grantedTo(template()).map((statement) => [statement.Resource, [...actionsOf(statement)].sort()])).toEqual([
      [[tableArn, named], use],
      ['arn:aws:kms:eu-north-1:999999999999:key/k', ['kms:Decrypt']],
    ])
    expect(grantedTo(template()).at(-1)?.Condition).toEqual({
      StringEquals: { 'kms:ViaService': 'dynamodb.eu-north-1.amazonaws.com' },
    })
  })

  test('the key of a table in another region is used from there, though the partition is not known yet', () => {
    const { stack, template } = stackIn()
    const encryptionKey = Key.fromKeyArn(stack, 'Key', 'arn:aws:kms:eu-north-1:999999999999:key/k')
    const tableArn = `arn:${Aws.PARTITION}:dynamodb:eu-north-1:999999999999:table/far`
    AlonceTable.fromTableAttributes(stack, 'Far', { tableArn, encryptionKey }).grantUse(roleIn(stack))
    expect(JSON.stringify(grantedTo(template()))).toContain('dynamodb.eu-north-1.amazonaws.com')
  })

  test('dimensions of your own are added to those of an event', () => {
    const { dimensions } = eventsOf().metricContention({ dimensionsMap: { stage: 'live' } })
    expect(dimensions).toEqual({ service: 'payments', kind: 'lock', event: 'held', stage: 'live' })
  })

  const wrong: readonly (readonly [string, () => unknown, RegExp])[] = [
    ['a query for another region', () => eventsOf().metricLost({ region: 'eu-north-1' }), /"region" does not apply/],
    ['a query for an average', () => eventsOf().metricLost({ statistic: 'Average' }), /"statistic" does not apply/],
    ['zero units', () => tableWith({ maxWriteRequestUnits: 0 }), /"maxWriteRequestUnits" must be a whole number/],
    ['an empty list of leading keys', () => grantUse([]), /"leadingKeys" is empty/],
    ['a pattern for all namespaces', () => grantUse(['*']), /does not begin with a namespace/],
    ['a pattern inside a namespace', () => grantUse(['payments*']), /write "payments\/\*"/],
    ['a prop of CDK’s own table', () => tableWith({ encryption: {} } as object), /"encryption" is not an option/],
    [
      'a misspelt limit of a grant',
      () => tableWith().table.grantUse({} as never, { leadingKey: ['a/*'] } as object),
      /"leadingKey" is not/,
    ],
    ['misspelt actions of alarms', () => tableWith().table.alarms({ alarmActions: [] } as object), /"alarmActions" is not/],
    ['an unset namespace', () => new AlonceEvents({ namespace: undefined as never, service: 'pay' }), /"namespace"/],
    ['an unset service', () => new AlonceEvents({ namespace: 'Shop', service: undefined as never }), /"service"/],
    ['an ARN for a name', () => AlonceTable.fromTableName(new Stack(), 'T', 'arn:aws:dynamodb:x'), /fromTableArn/],
    ['a wrong ARN', () => AlonceTable.fromTableArn(stackIn().stack, 'T', 'alonce'), /"tableArn" must be a table's/],
    ['a wrong variable name', () => tableWith().table.protect({} as never, { variable: '1' }), /"variable" must be/],
    ['a service with quotes', () => new AlonceEvents({ namespace: 'a', service: "x' OR '" }), /"service" must be/],
    ['a namespace with quotes', () => new AlonceEvents({ namespace: 'a"', service: 'x' }), /"namespace" must be/],
    ['an operation with quotes', () => eventsOf().metricReplays({ operation: "'" }), /"operation" must be/],
  ]
  const grantUse = (leadingKeys: string[]) => {
    const { stack, table } = tableWith()
    return table.grantUse(roleIn(stack), { leadingKeys })
  }

  test.each(wrong)('refuses %s', (_what, make, message) => {
    expect(make).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', message: expect.stringMatching(message) }))
  })
})

const eventsOf = () => new AlonceEvents({ namespace: 'shop', service: 'payments' })

describe('metrics', () => {
  const config = (metric: IMetric) => metric.toMetricConfig()

  test('of the table have the names and dimensions of DynamoDB', () => {
    const { table } = tableWith()
    const stats = (metric: IMetric) => {
      const { namespace, metricName, dimensions, statistic } = config(metric).metricStat ?? {}
      return [namespace, metricName, dimensions?.map(({ name }) => name).sort(), statistic]
    }
    expect(stats(table.metricRefusals())).toEqual(['AWS/DynamoDB', 'ConditionalCheckFailedRequests', ['TableName'], 'Sum'])
    expect(stats(table.metricConflicts())).toEqual(['AWS/DynamoDB', 'TransactionConflict', ['TableName'], 'Sum'])
    expect(stats(table.metricWriteUnits())).toEqual(['AWS/DynamoDB', 'ConsumedWriteCapacityUnits', ['TableName'], 'Sum'])
    const latency = ['AWS/DynamoDB', 'SuccessfulRequestLatency', ['Operation', 'TableName'], 'Average']
    expect(stats(table.metricLatency())).toEqual(latency)
    for (const [metric, name] of [
      [table.metricThrottles(), 'ThrottledRequests'],
      [table.metricSystemErrors(), 'SystemErrors'],
    ] as const) {
      const parts = Object.values(config(metric).mathExpression?.usingMetrics ?? {})
      expect(parts).toHaveLength(4)
      for (const part of parts) expect(stats(part)).toEqual(['AWS/DynamoDB', name, ['Operation', 'TableName'], 'Sum'])
    }
  })

  test('of a service are single metrics, or queries over all operations', () => {
    const events = eventsOf()
    expect(config(events.metricContention()).metricStat).toMatchObject({
      namespace: 'shop',
      metricName: 'AlonceEvents',
      dimensions: [
        { name: 'event', value: 'held' },
        { name: 'kind', value: 'lock' },
        { name: 'service', value: 'payments' },
      ],
    })
    expect(config(events.metricReplays({ operation: 'charge' })).metricStat?.dimensions).toContainEqual({
      name: 'operation',
      value: 'charge',
    })
    const query = `SELECT SUM(AlonceEvents) FROM "shop" WHERE service = 'payments' AND`
    expect(config(events.metricReplays()).mathExpression?.expression).toBe(`${query} event = 'replayed'`)
    expect(config(events.metricEvents('once')).mathExpression?.expression).toBe(`${query} kind = 'once' GROUP BY event`)
  })

  test('a metric escapes its operation as the function does', () => {
    const { metricStat } = eventsOf().metricReplays({ operation: 'Überweisung 2' }).toMetricConfig()
    expect(metricStat?.dimensions).toContainEqual({ name: 'operation', value: '\\u00dcberweisung 2' })
  })

  test('alarms run the given actions', () => {
    const { stack, table } = tableWith()
    const services = [{ namespace: 'shop', service: 'payments' }]
    const { all } = table.alarms({ services, actions: [new SnsAction(new Topic(stack, 'Topic'))] })
    expect(all.map(({ node }) => node.id)).toEqual([
      'Throttled',
      'SystemErrors',
      'Lost-payments',
      'CompletionFailed-payments',
      'CheckpointFailed-payments',
      'RefusedInDoubt-payments',
      'RunUnprotected-payments',
    ])
    Assertions.fromStack(stack).allResourcesProperties('AWS::CloudWatch::Alarm', {
      AlarmActions: [{ Ref: Match.stringLikeRegexp('^Topic') }],
      TreatMissingData: 'notBreaching',
      // CloudFormation replaces other characters with question marks.
      AlarmDescription: Match.stringLikeRegexp('^[ -~]+$'),
    })
  })

  test('the dashboard shows the table and each service, and the ids in each graph are unique', () => {
    const { stack, table, template } = tableWith()
    const services = ['payments', 'orders'].map((service) => ({ namespace: 'shop', service }))
    new AlonceDashboard(stack, 'Dashboard', { table, services })
    const body = resolve(template(), only(template(), 'AWS::CloudWatch::Dashboard').Properties['DashboardBody'])
    const { widgets } = JSON.parse(body as string) as {
      widgets: { type: string; properties: { title?: string; markdown?: string; metrics?: unknown[][] } }[]
    }
    expect(widgets.map(({ properties }) => properties.title ?? properties.markdown)).toEqual([
      expect.stringMatching(/^# Alonce: table AlonceTable/),
      'Refused conditional writes',
      'Errors',
      'Write units, and latency of a write',
      ...['payments', 'orders'].flatMap((service) => [
        `## ${service}`,
        'Operations, by event',
        'Locks, by event',
        'How long locks are held',
      ]),
    ])
    for (const { properties } of widgets) {
      const ids = properties.metrics?.map((line) => (line.at(-1) as { id?: string }).id).filter(Boolean) ?? []
      expect(new Set(ids).size).toBe(ids.length)
    }
  })
})

test('services of one name in two namespaces each have their alarms, once', () => {
  const services = ['Shop', 'Shop', 'Bank', 'Bank'].map((namespace) => ({ namespace, service: 'pay' }))
  const ids = tableWith()
    .table.alarms({ services })
    .all.map(({ node }) => node.id)
  expect(ids.filter((id) => id.startsWith('Lost'))).toEqual(['Lost-pay', 'Lost-pay-Bank'])
})

test.each(['deletionProtection', 'pointInTimeRecovery', 'removalPolicy'])('%s: null takes no protection away', (name) => {
  expect(tableWith({ [name]: null }).template()).toEqual(tableWith().template())
})

test('alarms on a table in another region are refused: they could never fire', () => {
  const stack = new Stack(undefined, 'Here', { env: { account: '123456789012', region: 'eu-central-1' } })
  const tableIn = (region: string) =>
    AlonceTable.fromTableArn(stack, region, `arn:aws:dynamodb:${region}:123456789012:table/alonce`)
  expect(() => tableIn('eu-central-1').alarms()).not.toThrow()
  expect(() => tableIn('us-east-1').alarms()).toThrow(/region/)
})

describe('a grant in another stack never has the table replaced', () => {
  const HOME = { account: '111122223333', region: REGION }
  function tableAfterGrant(other: StackProps, props?: AlonceTableProps) {
    const { stack, template } = stackIn(REGION)
    new AlonceTable(stack, 'Alonce', props).grantInspect(roleIn(new Stack(stack.node.root, 'Other', other)))
    return only(template(), 'AWS::DynamoDB::GlobalTable')
  }

  test('nor with the name null, as a context may give it', () => {
    expect(() => tableAfterGrant({ env: { ...HOME, region: 'us-east-1' } }, { tableName: null as never })).toThrow(
      'CDK would name it',
    )
  })

  test('unless its name is left to CDK on purpose', () => {
    const table = tableAfterGrant({ env: { ...HOME, region: 'us-east-1' } }, { tableName: PhysicalName.GENERATE_IF_NEEDED })
    expect(table.Properties).toHaveProperty('TableName', expect.any(String))
  })

  test.each([{ env: { ...HOME, region: 'us-east-1' } }, { env: { ...HOME, account: '444455556666' } }, {}])(
    'with %j the table needs a name: CDK would add one',
    (other) => {
      expect(() => tableAfterGrant(other)).toThrow(/replaces a table .* cdk diff/)
      expect(tableAfterGrant(other, { tableName: 'payments' })).toHaveProperty('Properties.TableName', 'payments')
    },
  )

  test('a name from a property injector is not CDK’s', () => {
    const { stack, template } = stackIn()
    const inject = (props: object) => ({ ...props, tableName: 'injected' })
    PropertyInjectors.of(stack).add({ constructUniqueId: TableV2.PROPERTY_INJECTION_ID, inject })
    new AlonceTable(stack, 'Alonce')
    expect(only(template(), 'AWS::DynamoDB::GlobalTable')).toHaveProperty('Properties.TableName', 'injected')
  })

  test('in the same account and region it needs none', () => {
    expect(tableAfterGrant({ env: HOME })).not.toHaveProperty('Properties.TableName')
  })
})
