import { Grant, type IGrantable } from 'aws-cdk-lib/aws-iam'
import type { IKey } from 'aws-cdk-lib/aws-kms'
import { Stack } from 'aws-cdk-lib/core'
import type { Construct } from 'constructs'
import { refuseUnknown } from '../../lib/check.ts'
import { configInvalid } from '../../lib/errors.ts'

/** The requests of locks. IAM allows a transaction by its items' actions. */
const LOCKS = ['dynamodb:GetItem', 'dynamodb:UpdateItem'] as const
/** Reads the parts of large results and checkpoints. */
const PARTS = 'dynamodb:Query'
/** The request of `lock.guard()`. */
const GUARD = 'dynamodb:ConditionCheckItem'
/** The requests of `alonce ls`, `get`, `watch` and `doctor`. `ls` lists keys that it does not know, so it scans. */
const INSPECT = [
  'dynamodb:DescribeContinuousBackups',
  'dynamodb:DescribeTable',
  'dynamodb:DescribeTimeToLive',
  'dynamodb:GetItem',
  'dynamodb:Query',
  'dynamodb:Scan',
] as const
/** Adds `alonce break`, `forget` and `run`. They overwrite records and never delete them: a deleted record's fence starts again. */
const OPERATE = [...new Set([...INSPECT, ...LOCKS, GUARD])]

export interface UseOptions {
  /**
   * Patterns of the partition keys that the grantee may use, with `*` and `?` as in IAM: `payments/*` for a namespace,
   * `default/lock/*`, `default/once/charge/*`. Default: the whole table.
   */
  readonly leadingKeys?: readonly string[] | undefined
  /** Whether the grantee puts `lock.guard()` into its transactions. Default: false. */
  readonly guard?: boolean | undefined
}

/** What a grant needs to know of a table. */
export interface GrantedTable extends Construct {
  readonly tableArn: string
  readonly encryptionKey: IKey | undefined
}

/** @throws AlonceError `CONFIG_INVALID` */
export function grantUse(table: GrantedTable, grantee: IGrantable, options: UseOptions): Grant {
  refuseUnknown({ ...options }, 'a grant', ['leadingKeys', 'guard'])
  const { leadingKeys, guard = false } = options
  const conditions = leadingKeys && onlyLeadingKeys(leadingKeys)
  const onlyLocks = leadingKeys?.every((pattern) => /^[^/]+\/lock\//.test(pattern)) ?? false
  const actions = [...LOCKS, ...(onlyLocks ? [] : [PARTS]), ...(guard ? [GUARD] : [])]
  return grant(table, grantee, { actions, conditions })
}

export const grantInspect = (table: GrantedTable, grantee: IGrantable): Grant => grant(table, grantee, { actions: INSPECT })

export const grantOperate = (table: GrantedTable, grantee: IGrantable): Grant => grant(table, grantee, { actions: OPERATE })

type Conditions = { readonly [operator: string]: { readonly [key: string]: string | readonly string[] } }

interface Permission {
  readonly actions: readonly string[]
  readonly conditions?: Conditions | undefined
}

function grant(table: GrantedTable, grantee: IGrantable, { actions, conditions }: Permission): Grant {
  const onTable = Grant.addToPrincipal({
    grantee,
    actions: [...actions],
    resourceArns: [table.tableArn],
    ...(conditions && { conditions }),
  })
  if (!table.encryptionKey) return onTable
  if ('aliasName' in table.encryptionKey)
    throw configInvalid(
      'encryptionKey',
      'is an alias, on which IAM grants no use of its key. Take Key.fromKeyArn or Key.fromLookup.',
    )
  // For reads and writes alike, DynamoDB decrypts the table's data key in the caller's name. For everything else it uses the
  // grant that it received when the table was made.
  const onKey = Grant.addToPrincipal({
    grantee,
    actions: ['kms:Decrypt'],
    resourceArns: [table.encryptionKey.keyArn],
    conditions: { StringEquals: { 'kms:ViaService': `dynamodb.${regionOf(table)}.amazonaws.com` } },
  })
  return onTable.combine(onKey)
}

/** An imported table may be in another region than the stack. Its ARN names the region. */
const regionOf = (table: GrantedTable): string =>
  /^arn:[^:]+:dynamodb:([\w-]+):/.exec(table.tableArn)?.[1] ?? Stack.of(table).region

/** `ForAllValues` also allows requests without any leading key, such as a Scan. `Null` refuses those. */
function onlyLeadingKeys(patterns: readonly string[]): Conditions {
  if (patterns.length === 0)
    throw configInvalid('leadingKeys', 'is empty: leave it out to grant the whole table, or name a pattern.')
  for (const pattern of patterns) checkPattern(pattern)
  return { 'ForAllValues:StringLike': { 'dynamodb:LeadingKeys': patterns }, Null: { 'dynamodb:LeadingKeys': 'false' } }
}

const NAMESPACE_FIRST = /^[\w.-]{1,64}\/./

function checkPattern(pattern: string): void {
  if (typeof pattern === 'string' && NAMESPACE_FIRST.test(pattern)) return
  throw configInvalid(
    'leadingKeys',
    `holds "${pattern}", which does not begin with a namespace and "/": write "payments/*" or "default/lock/*". A "*" inside the namespace would also allow other namespaces that begin the same way.`,
  )
}
