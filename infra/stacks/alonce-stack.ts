import { SnsAction } from 'aws-cdk-lib/aws-cloudwatch-actions'
import { AttributeType, type ITableV2 } from 'aws-cdk-lib/aws-dynamodb'
import { PolicyStatement, ServicePrincipal } from 'aws-cdk-lib/aws-iam'
import { Key } from 'aws-cdk-lib/aws-kms'
import { Topic } from 'aws-cdk-lib/aws-sns'
import { EmailSubscription } from 'aws-cdk-lib/aws-sns-subscriptions'
import { CfnOutput, Stack, type StackProps, Validations } from 'aws-cdk-lib/core'
import { Construct } from 'constructs'
import { configInvalid } from '../../lib/errors.ts'
import { tableWithKey } from '../constructs/encryption.ts'
import { AlonceDashboard, AlonceTable, type EventSource } from '../constructs/index.ts'
import { FunctionAlarms } from './function-alarms.ts'
import { Orders } from './orders.ts'
import { Payments } from './payments.ts'
import { METRICS_NAMESPACE } from './protected-function.ts'
import { Settlement } from './settlement.ts'

export interface AlonceStackProps extends StackProps {
  /** The payment provider's URL, without a path: `https://api.provider.example`. */
  readonly paymentProviderUrl: string
  /** Gets all alarms, after its owner has confirmed the subscription. Default: nobody does, until you subscribe to the topic. */
  readonly alarmEmail?: string | undefined
}

const PROVIDER_URL = /^https:\/\/[^/?#@\s]+$/
const SERVICES = ['payments', 'orders', 'settlement'].map((service): EventSource => ({ namespace: METRICS_NAMESPACE, service }))

/** Alonce's table, the functions with their triggers, alarms and a dashboard. */
export class AlonceStack extends Stack {
  readonly table: AlonceTable
  readonly payments: Payments
  readonly orders: Orders
  readonly settlement: Settlement

  constructor(scope: Construct, id: string, { paymentProviderUrl, alarmEmail, ...props }: AlonceStackProps) {
    super(scope, id, props)
    if (!PROVIDER_URL.test(paymentProviderUrl)) {
      throw configInvalid('paymentProviderUrl', 'must be https://… without a path or a password. Set it in cdk.json.')
    }
    const key = new Key(this, 'Key', { enableKeyRotation: true, description: 'Alonce: records, orders and balances' })
    const ordersTable = newOrdersTable(this, key)
    this.table = new AlonceTable(this, 'Alonce', { encryptionKey: key })
    this.payments = new Payments(this, 'Payments', { table: this.table, providerUrl: paymentProviderUrl })
    this.orders = new Orders(this, 'Orders', { table: this.table, ordersTable })
    this.settlement = new Settlement(this, 'Settlement', { table: this.table, ordersTable })
    this.#addAlarms(alarmTopic(this, alarmEmail))
    new CfnOutput(this, 'PaymentsUrl', { value: `${this.payments.url}payments` })
    new CfnOutput(this, 'OrdersQueueUrl', { value: this.orders.queue.queueUrl })
    new CfnOutput(this, 'AlonceTableName', { value: this.table.tableName })
  }

  #addAlarms(topic: Topic): void {
    const actions = [new SnsAction(topic)]
    this.table.alarms({ services: SERVICES, actions })
    const { payments, orders, settlement } = this
    new FunctionAlarms(this, 'FunctionAlarms', {
      functions: { payments: payments.function, orders: orders.function, settlement: settlement.function },
      api: payments.api,
      deadLetters: { orders: orders.deadLetters, settlement: settlement.deadLetters },
      actions,
    })
    new AlonceDashboard(this, 'Dashboard', { table: this.table, services: SERVICES })
    new CfnOutput(this, 'AlarmTopicArn', { value: topic.topicArn })
  }
}

const EMAIL = /^[^\s@]+@[^\s@]+$/

function alarmTopic(stack: Stack, email: string | undefined): Topic {
  if (email !== undefined && !EMAIL.test(email)) throw configInvalid('alarmEmail', `must be an e-mail address, not "${email}".`)
  const topic = new Topic(stack, 'AlarmTopic', { enforceSSL: true })
  // The policy that enforces TLS replaces SNS's own, which lets the account's alarms publish.
  topic.addToResourcePolicy(
    new PolicyStatement({
      principals: [new ServicePrincipal('cloudwatch.amazonaws.com')],
      actions: ['sns:Publish'],
      resources: [topic.topicArn],
      conditions: { StringEquals: { 'aws:SourceAccount': stack.account } },
    }),
  )
  if (email !== undefined) {
    Validations.of(topic.addSubscription(new EmailSubscription(email))).acknowledge({
      id: 'Serverless-SNSRedrivePolicy',
      reason: 'SNS sends e-mails itself, and the alarm stays visible in CloudWatch.',
    })
  }
  return topic
}

/** The table for orders, balances and settlements. */
const newOrdersTable = (scope: Construct, key: Key): ITableV2 =>
  tableWithKey(
    new Construct(scope, 'OrdersTable'),
    {
      partitionKey: { name: 'pk', type: AttributeType.STRING },
      sortKey: { name: 'sk', type: AttributeType.STRING },
      pointInTimeRecoverySpecification: { pointInTimeRecoveryEnabled: true },
      deletionProtection: true,
    },
    key,
  )
