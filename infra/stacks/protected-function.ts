import { dirname } from 'node:path'
import { Role, ServicePrincipal } from 'aws-cdk-lib/aws-iam'
import { Architecture, Code, Function as LambdaFunction, Runtime, Tracing } from 'aws-cdk-lib/aws-lambda'
import { LogGroup, RetentionDays } from 'aws-cdk-lib/aws-logs'
import type { IQueue } from 'aws-cdk-lib/aws-sqs'
import { AssetHashType, DockerImage, type Duration, Validations } from 'aws-cdk-lib/core'
import { Construct } from 'constructs'
import { buildSync } from 'esbuild'
import type { AlonceTableAccess } from '../constructs/index.ts'
import { bundling, entryOf, type FunctionName } from './bundling.ts'

/** The CloudWatch namespace of the functions' metrics. */
export const METRICS_NAMESPACE = 'Alonce'

export interface ProtectedFunctionProps {
  readonly name: FunctionName
  readonly table: AlonceTableAccess
  readonly timeout: Duration
  /** The partition keys of its own operations and locks in Alonce's table. */
  readonly leadingKeys: readonly string[]
  readonly environment: { readonly [name: string]: string }
  /** For failed events of asynchronous invocations. */
  readonly deadLetterQueue?: IQueue
}

/** One of `functions/`, with its own log and role, and with access to Alonce's table. */
export class ProtectedFunction extends LambdaFunction {
  constructor(scope: Construct, id: string, props: ProtectedFunctionProps) {
    const { name, table, timeout, leadingKeys, environment, deadLetterQueue } = props
    const { role, logGroup } = new LogRole(scope, `${id}Log`)
    super(scope, id, {
      runtime: Runtime.NODEJS_26_X,
      architecture: Architecture.ARM_64,
      code: functionCode(name),
      handler: 'index.handler',
      memorySize: 512,
      timeout,
      tracing: Tracing.ACTIVE,
      role,
      logGroup,
      environment: { ...environment, POWERTOOLS_METRICS_NAMESPACE: METRICS_NAMESPACE, POWERTOOLS_SERVICE_NAME: name },
      ...(deadLetterQueue && { deadLetterQueue }),
    })
    table.protect(this, { leadingKeys })
    Validations.of(role).acknowledge({
      id: 'AwsSolutions-IAM5[Resource::*]',
      reason: 'X-Ray needs it: xray:PutTraceSegments and PutTelemetryRecords do not support resource-level permissions.',
    })
  }
}

/** A log group, and a role that may write only there. AWS's managed policy allows all log groups. */
class LogRole extends Construct {
  readonly logGroup: LogGroup
  readonly role: Role

  constructor(scope: Construct, id: string) {
    super(scope, id)
    this.logGroup = new LogGroup(this, 'Logs', { retention: RetentionDays.ONE_MONTH })
    this.role = new Role(this, 'Role', { assumedBy: new ServicePrincipal('lambda.amazonaws.com') })
    this.logGroup.grantWrite(this.role)
  }
}

/** Bundles a function during synthesis, without Docker and without the network. */
const functionCode = (name: FunctionName): Code =>
  Code.fromAsset(dirname(entryOf(name)), {
    assetHashType: AssetHashType.OUTPUT,
    bundling: {
      // CDK requires an image, but uses it only if `tryBundle` returns false.
      image: DockerImage.fromRegistry('none'),
      local: {
        tryBundle(folder) {
          buildSync(bundling(entryOf(name), folder))
          return true
        },
      },
    },
  })
