import { randomUUID } from 'node:crypto'
import {
  CreateTableCommand,
  DeleteTableCommand,
  DynamoDBClient,
  ScanCommand,
  type TableDescription,
} from '@aws-sdk/client-dynamodb'
import { describe, expect, test } from 'vitest'
import type { Finding } from '../../lib/cli/backend.ts'
import { nodeFinding } from '../../lib/cli/doctor.ts'
import { clockFinding, type Described, retryFinding, tableFindings } from '../../lib/cli/dynamodb/doctor.ts'
import { createTable } from '../../lib/stores/dynamodb/create-table.ts'
import { dynamodbMissing, testTable } from '../support/dynamodb-table.ts'
import { Cli, heldFor, lockRecord, newCli, PROGRAM, Running } from './command-line.ts'
import { gateway } from './gateway.ts'

interface Report {
  readonly findings: readonly Finding[]
  readonly errors: number
  readonly warnings: number
}

async function cliOn(tableName: string): Promise<Cli> {
  return new Cli(PROGRAM, tableName, 'shop')
}

describe.skipIf(dynamodbMissing)('alonce doctor', () => {
  test('tries every permission, changes nothing, and ends with 6 if there are warnings', async () => {
    const { client } = await testTable()
    const tableName = `doctor-${randomUUID()}`
    await createTable({ tableName, client })
    const cli = await cliOn(tableName)
    const report = await cli.json<Report>('doctor')
    const found = Object.fromEntries(report.findings.map(({ check, severity }) => [check, severity]))
    expect(found).toEqual({
      node: 'ok',
      'table.schema': 'ok',
      'table.ttl': 'ok',
      'table.billing': 'ok',
      // DynamoDB Local does not support it.
      'table.recovery': 'note',
      'table.protection': 'warning',
      'table.replicas': 'ok',
      ...Object.fromEntries(
        ['GetItem', 'UpdateItem', 'Query', 'ConditionCheckItem', 'Scan'].map((action) => [`permission.${action}`, 'ok']),
      ),
      clock: 'ok',
      'sdk.retries': 'ok',
    })
    expect(report).toMatchObject({ errors: 0, warnings: 1 })
    expect((await cli.run('doctor')).status).toBe(6)
    expect((await client.send(new ScanCommand({ TableName: tableName }))).Count).toBe(0)
    await client.send(new DeleteTableCommand({ TableName: tableName }))
  })

  test('a missing table or wrong keys: status 1, and a remedy', async () => {
    const { client } = await testTable()
    const tableName = `other-${randomUUID()}`
    await client.send(
      new CreateTableCommand({
        TableName: tableName,
        BillingMode: 'PAY_PER_REQUEST',
        AttributeDefinitions: [{ AttributeName: 'id', AttributeType: 'S' }],
        KeySchema: [{ AttributeName: 'id', KeyType: 'HASH' }],
      }),
    )
    const other = await (await cliOn(tableName)).run('doctor')
    expect(other).toMatchObject({ status: 1, out: expect.stringContaining('id (partition key, S)') })
    expect(other.out).toContain('Create a new table with the partition key "pk"')
    const absent = await (await cliOn('no-such-table')).run('doctor')
    expect(absent).toMatchObject({ status: 1, out: expect.stringContaining('-> For development, run: alonce table create') })
  })

  test.each([
    ['nginx/1.22.1', 'warning'],
    ['openresty', 'warning'],
    ['Server', 'ok'],
  ])('the clock, when the replies come from "%s": %s', async (name, severity) => {
    const { endpoint, close } = await gateway({ name })
    const { findings } = await (await newCli()).json<Report>('doctor', '--endpoint', endpoint).finally(close)
    const clock = findings.find(({ check }) => check === 'clock')
    expect(clock?.severity).toBe(severity)
    expect(/proxy_pass_header Date/.test(clock?.remedy ?? '')).toBe(severity === 'warning')
  })

  test('reports each missing permission, and what needs it', async () => {
    const { tableName } = await testTable()
    const denied = ['UpdateItem', 'Scan', 'TransactWriteItems', 'DescribeTimeToLive', 'DescribeContinuousBackups']
    const { endpoint, close } = await gateway({ denied })
    const { status, out } = await (await cliOn(tableName)).run('doctor', '--endpoint', endpoint, '--json')
    close()
    const { findings } = JSON.parse(out) as Report
    const about = (check: string) => findings.find((finding) => finding.check === check)
    expect(status).toBe(1)
    expect(about('permission.UpdateItem')).toEqual({
      check: 'permission.UpdateItem',
      severity: 'error',
      found: 'dynamodb:UpdateItem is denied',
      remedy: expect.stringMatching(/^Grant dynamodb:UpdateItem on the table. Every lock .* leadingKeys .* do not widen/),
    })
    expect(about('permission.GetItem')?.severity).toBe('ok')
    const notes = ['permission.Scan', 'permission.ConditionCheckItem', 'table.ttl', 'table.recovery']
    expect(notes.map((check) => about(check)?.severity)).toEqual(['note', 'note', 'note', 'note'])
  })

  test.each([
    [['ls', '--all'], ['Scan']],
    [['get', 'lock/job'], ['GetItem']],
    [
      ['break', 'job', '--reason', 'x', '--yes'],
      ['GetItem', 'UpdateItem'],
    ],
    [
      ['run', 'job', '--', 'true'],
      ['GetItem', 'UpdateItem'],
    ],
  ])('%j needs only the permissions that the documentation lists', async (args, expected) => {
    const cli = await newCli()
    await cli.write('lock/job', args[0] === 'run' ? lockRecord() : heldFor(60_000))
    const { endpoint, actions, close } = await gateway({})
    expect((await cli.run('--endpoint', endpoint, ...args)).status).toBe(0)
    close()
    expect([...actions].sort()).toEqual(expected)
  })

  test('reports a missing Date header', async () => {
    const { tableName } = await testTable()
    const { endpoint, close } = await gateway({ stripDate: true })
    const { findings } = await (await cliOn(tableName)).json<Report>('doctor', '--endpoint', endpoint)
    close()
    expect(findings.find(({ check }) => check === 'clock')).toMatchObject({
      severity: 'error',
      found: expect.stringContaining('no Date'),
    })
  })

  test('table create makes a table without errors, and does not change an existing one', async () => {
    const cli = await cliOn(`created-${randomUUID()}`)
    const [first, second] = [await cli.json<object>('table', 'create'), await cli.json<object>('table', 'create')]
    expect([first, second]).toEqual([expect.objectContaining({ created: true }), expect.objectContaining({ created: false })])
    const { findings } = await cli.json<Report>('doctor')
    expect(findings.filter(({ severity }) => severity === 'error')).toEqual([])
  })
})

describe('O8 doctor says what is wrong with the way to DynamoDB, and stops', () => {
  const doctor = async (env: NodeJS.ProcessEnv, ...args: string[]): Promise<readonly Finding[]> => {
    const bare = { PATH: process.env['PATH'], HOME: '/nowhere', AWS_EC2_METADATA_DISABLED: 'true', AWS_REGION: 'us-east-1' }
    const running = new Running(PROGRAM, ['doctor', '--table', 'records', '--json', ...args], { ...bare, ...env })
    const { status, out, err } = await running.ended()
    expect({ status, err }).toEqual({ status: 1, err: '' })
    return (JSON.parse(out) as Report).findings
  }
  const keys = { AWS_ACCESS_KEY_ID: 'x', AWS_SECRET_ACCESS_KEY: 'y' }

  test.each<[string, NodeJS.ProcessEnv, string[], RegExp]>([
    ['there are no credentials', {}, [], /^There are no AWS credentials here\. Log in/],
    ['the connection is refused', keys, ['--endpoint', 'http://127.0.0.1:9'], /^127\.0\.0\.1:9 refused the connection/],
    ['the host is unknown', keys, ['--endpoint', 'http://nowhere.invalid'], /^The host nowhere\.invalid is not known.*--region/],
    ['there is no region', { ...keys, AWS_REGION: undefined }, [], /"--region" is missing/],
  ])('%s', async (_what, env, args, found) => {
    const findings = await doctor(env, ...args)
    expect(findings).toEqual([
      expect.objectContaining({ check: 'node' }),
      expect.objectContaining({ check: 'table.schema', severity: 'error', found: expect.stringMatching(found) }),
    ])
  })

  test.skipIf(dynamodbMissing)('credentials that AWS does not accept', async () => {
    const { endpoint, close } = await gateway({ denied: ['DescribeTable'], deniedAs: 'UnrecognizedClientException' })
    const findings = await doctor(keys, '--endpoint', endpoint)
    close()
    expect(findings.at(-1)).toMatchObject({
      severity: 'error',
      found: expect.stringContaining('does not accept the credentials'),
    })
  })
})

describe('findings about a table', () => {
  const table: TableDescription = {
    TableName: 'records',
    BillingModeSummary: { BillingMode: 'PAY_PER_REQUEST' },
    DeletionProtectionEnabled: true,
    AttributeDefinitions: ['pk', 'sk'].map((AttributeName) => ({ AttributeName, AttributeType: 'S' })),
    KeySchema: [
      { AttributeName: 'pk', KeyType: 'HASH' },
      { AttributeName: 'sk', KeyType: 'RANGE' },
    ],
  }
  const described = (parts: Partial<Described> = {}, changes: Partial<TableDescription> = {}): Described => ({
    table: { ...table, ...changes },
    ttl: { TimeToLiveStatus: 'ENABLED', AttributeName: 'ttl' },
    backups: { ContinuousBackupsStatus: 'ENABLED', PointInTimeRecoveryDescription: { PointInTimeRecoveryStatus: 'ENABLED' } },
    ...parts,
  })
  const replica = [{ RegionName: 'eu-west-1' }]
  const severe = (of: Described): object =>
    Object.fromEntries(
      tableFindings(of)
        .filter(({ severity }) => severity !== 'ok')
        .map(({ check, severity }) => [check, severity]),
    )

  test('a correct table has none', () => {
    expect(severe(described())).toEqual({})
  })

  test.each<[string, Described, object]>([
    ['TTL is off', described({ ttl: { TimeToLiveStatus: 'DISABLED' } }), { 'table.ttl': 'warning' }],
    [
      'TTL goes by another attribute',
      described({ ttl: { TimeToLiveStatus: 'ENABLED', AttributeName: 'expires' } }),
      { 'table.ttl': 'error' },
    ],
    ['there is no permission to read the TTL', described({ ttl: 'denied' }), { 'table.ttl': 'note' }],
    [
      'its throughput is provisioned',
      described({}, { BillingModeSummary: { BillingMode: 'PROVISIONED' } }),
      { 'table.billing': 'warning' },
    ],
    [
      'its throughput has a maximum',
      described({}, { OnDemandThroughput: { MaxWriteRequestUnits: 100 } }),
      { 'table.billing': 'note' },
    ],
    [
      'point-in-time recovery is off',
      described({ backups: { ContinuousBackupsStatus: 'ENABLED' } }),
      { 'table.recovery': 'warning' },
    ],
    ['it can be deleted by mistake', described({}, { DeletionProtectionEnabled: false }), { 'table.protection': 'warning' }],
    [
      'it is an eventually consistent global table',
      described({}, { Replicas: replica, MultiRegionConsistency: 'EVENTUAL' }),
      { 'table.replicas': 'error' },
    ],
    [
      'its sort key is a number',
      described(
        {},
        {
          AttributeDefinitions: [
            { AttributeName: 'pk', AttributeType: 'S' },
            { AttributeName: 'sk', AttributeType: 'N' },
          ],
        },
      ),
      { 'table.schema': 'error' },
    ],
    [
      'it is a strongly consistent global table',
      described({ ttl: { TimeToLiveStatus: 'DISABLED' } }, { Replicas: replica, MultiRegionConsistency: 'STRONG' }),
      { 'table.replicas': 'error' },
    ],
    [
      'V2 it was restored from a backup',
      described({}, { RestoreSummary: { RestoreDateTime: new Date(0), RestoreInProgress: false } }),
      { 'table.restored': 'warning' },
    ],
  ])('%s', (_what, of, expected) => {
    expect(severe(of)).toEqual(expected)
    expect(tableFindings(of).filter(({ severity, remedy }) => severity !== 'ok' && !remedy)).toEqual([])
  })

  test('a clock is compared with the interval of DynamoDB’s time', () => {
    const server = { earliest: 10_000_000, latest: 10_001_100 }
    const judged = (wallMs: number) => clockFinding({ wallMs, server })
    expect(
      [judged(10_000_500), judged(10_031_200), judged(9_990_000), judged(10_400_000)].map(({ severity }) => severity),
    ).toEqual(['ok', 'note', 'note', 'error'])
    expect([judged(10_031_200).found, judged(9_990_000).found].join()).toMatch(/30 s ahead of.*,.*10 s behind/)
    expect(clockFinding({ wallMs: 0, server: undefined })).toMatchObject({
      severity: 'error',
      found: expect.stringContaining('no Date'),
    })
  })

  test('Node must be 26.12.1 or later', () => {
    expect(['26.12.1', '27.0.0', '26.12.0', '26.9.0'].map((version) => nodeFinding(version).severity)).toEqual([
      'ok',
      'ok',
      'error',
      'error',
    ])
  })
})

test.each([
  ['standard', 5, 'ok'],
  ['standard', 6, 'warning'],
  ['adaptive', 3, 'note'],
])('retries in mode %s with %i attempts: %s', async (retryMode, maxAttempts, severity) => {
  expect(await retryFinding(new DynamoDBClient({ retryMode, maxAttempts }))).toMatchObject({ severity })
})
