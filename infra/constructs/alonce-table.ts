import { AttributeType, Billing, type CfnGlobalTable, type ITableV2, type TablePropsV2, TableV2 } from 'aws-cdk-lib/aws-dynamodb'
import type { IKey } from 'aws-cdk-lib/aws-kms'
import { RemovalPolicy, Stack, Token } from 'aws-cdk-lib/core'
import type { Construct } from 'constructs'
import { refuseUnknown } from '../../lib/check.ts'
import { configInvalid } from '../../lib/errors.ts'
import { AlonceTableAccess } from './alonce-table-access.ts'
import { tableWithKey } from './encryption.ts'

export interface AlonceTableProps {
  /** Default: CloudFormation chooses it. Never add or change it later: the functions would get a new, empty table. */
  readonly tableName?: string | undefined
  /** Your own KMS key. Default: a key that AWS owns, which costs nothing. */
  readonly encryptionKey?: IKey | undefined
  /** Maximum write units per second, to limit the bill. DynamoDB throttles requests above it. Default: no maximum. */
  readonly maxWriteRequestUnits?: number | undefined
  /** Maximum read units per second. Default: no maximum. */
  readonly maxReadRequestUnits?: number | undefined
  /** Default: true. A restored table has old fences: run `alonce fences raise` before you use it (see docs/operate/restore.md). */
  readonly pointInTimeRecovery?: boolean | undefined
  /** Default: true. The table is the only record of what has run. */
  readonly deletionProtection?: boolean | undefined
  /** Default: `RETAIN`. */
  readonly removalPolicy?: RemovalPolicy | undefined
  /** Shows which keys are hot. AWS charges for each event. Default: false. */
  readonly contributorInsights?: boolean | undefined
}

export interface AlonceTableAttributes {
  readonly tableArn: string
  /** The table's customer-managed key, for the grants. */
  readonly encryptionKey?: IKey | undefined
}

/**
 * The table that `dynamodbStore` needs, in the stack's region. It cannot be a global table: docs/deploy/cdk.md says why.
 *
 * @example
 * const table = new AlonceTable(this, 'Alonce')
 * table.protect(handler) // sets ALONCE_TABLE and grants the permissions
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export class AlonceTable extends AlonceTableAccess {
  readonly table: ITableV2
  readonly encryptionKey: IKey | undefined

  constructor(scope: Construct, id: string, props: AlonceTableProps = {}) {
    super(scope, id)
    this.encryptionKey = props.encryptionKey
    // CDK's classes do not fit CDK's interfaces under `exactOptionalPropertyTypes`, so users get the interface.
    this.table = tableWithKey(this, tableOptions(props), props.encryptionKey) as ITableV2
    if (!props.tableName) refuseGeneratedName(this.table)
    refuseReplicas(this.table)
  }

  /** A table that exists already, in this stack's account and region. */
  static fromTableName(scope: Construct, id: string, tableName: string): AlonceTableAccess {
    if (tableName.startsWith('arn:')) throw configInvalid('tableName', 'is an ARN: use fromTableArn.')
    return AlonceTable.fromTableArn(scope, id, arnOf(scope, tableName))
  }

  /** @throws AlonceError `CONFIG_INVALID` */
  static fromTableArn(scope: Construct, id: string, tableArn: string): AlonceTableAccess {
    return AlonceTable.fromTableAttributes(scope, id, { tableArn })
  }

  /** @throws AlonceError `CONFIG_INVALID` */
  static fromTableAttributes(scope: Construct, id: string, attributes: AlonceTableAttributes): AlonceTableAccess {
    return new ImportedTable(scope, id, attributes)
  }
}

class ImportedTable extends AlonceTableAccess {
  readonly table: ITableV2
  readonly encryptionKey: IKey | undefined

  constructor(scope: Construct, id: string, { tableArn, encryptionKey }: AlonceTableAttributes) {
    super(scope, id)
    if (!Token.isUnresolved(tableArn) && !/^arn:[\w-]+:dynamodb:[\w-]+:\d{12}:table\/[\w.-]{3,255}$/.test(tableArn)) {
      throw configInvalid('tableArn', "must be a table's: arn:aws:dynamodb:<region>:<account>:table/<name>.")
    }
    this.table = TableV2.fromTableAttributes(this, 'Table', { tableArn, ...(encryptionKey && { encryptionKey }) })
    this.encryptionKey = encryptionKey
  }
}

/** CDK names a table as soon as a stack of another environment refers to it, and takes the name away with the last reference. */
function refuseGeneratedName({ node, stack }: ITableV2): void {
  const { tableName } = node.defaultChild as CfnGlobalTable
  const isGenerated = (): boolean => Token.isUnresolved(tableName) && stack.resolve(tableName) !== undefined
  node.addValidation({ validate: () => (isGenerated() ? [GENERATED_NAME] : []) })
}

/** It offers no name: in code that stages share, that would replace the tables of the others. */
const GENERATED_NAME =
  'A stack of another account or region, or without "env", uses this table, so CDK would name it, and a change of name replaces a table with an empty one. Give a new table a "tableName". If the deployed template has a TableName, give that one, in each stage its own. If it has none, give none: import the table in the other stack, by fromTableAttributes with the deployed ARNs. Then see that cdk diff replaces no table in any stage.'

/** No option makes one, but an Aspect can. */
function refuseReplicas({ node, stack }: ITableV2): void {
  const resource = node.defaultChild as CfnGlobalTable
  node.addValidation({ validate: () => (stack.resolve(resource.replicas).length > 1 ? [REPLICATED] : []) })
}

const REPLICATED =
  'This table must not be replicated: two regions could each hold a lock, or run an operation. Leave it out of what adds replicas.'

const arnOf = (scope: Construct, tableName: string): string =>
  Stack.of(scope).formatArn({ service: 'dynamodb', resource: 'table', resourceName: tableName })

const PROPS: readonly (keyof AlonceTableProps)[] = [
  'tableName',
  'encryptionKey',
  'maxWriteRequestUnits',
  'maxReadRequestUnits',
  'pointInTimeRecovery',
  'deletionProtection',
  'removalPolicy',
  'contributorInsights',
]

function tableOptions(props: AlonceTableProps): TablePropsV2 {
  refuseUnknown({ ...props }, 'AlonceTable', PROPS)
  const { tableName, maxReadRequestUnits, maxWriteRequestUnits } = props
  for (const [option, units] of Object.entries({ maxReadRequestUnits, maxWriteRequestUnits })) {
    if (units !== undefined && !(Number.isInteger(units) && units >= 1))
      throw configInvalid(option, 'must be a whole number of 1 or more.')
  }
  return {
    ...(tableName !== undefined && { tableName }),
    partitionKey: { name: 'pk', type: AttributeType.STRING },
    sortKey: { name: 'sk', type: AttributeType.STRING },
    timeToLiveAttribute: 'ttl',
    billing: Billing.onDemand({
      ...(maxReadRequestUnits !== undefined && { maxReadRequestUnits }),
      ...(maxWriteRequestUnits !== undefined && { maxWriteRequestUnits }),
    }),
    pointInTimeRecoverySpecification: { pointInTimeRecoveryEnabled: props.pointInTimeRecovery ?? true },
    deletionProtection: props.deletionProtection ?? true,
    removalPolicy: props.removalPolicy ?? RemovalPolicy.RETAIN,
    contributorInsightsSpecification: { enabled: props.contributorInsights ?? false },
  }
}
