import { dynamodbStore } from 'alonce/dynamodb'
import { telemetry } from '../telemetry.ts'
import { paymentsHandler } from './handler.ts'
import { httpProvider } from './http-provider.ts'

const url = process.env['PAYMENT_PROVIDER_URL']
if (!url) throw new Error('Set PAYMENT_PROVIDER_URL to the URL of the payment provider: https://… without a path.')

// All invocations of an environment share this handler, so it has no state of a single invocation.
export const handler = paymentsHandler({
  store: dynamodbStore({ tableName: process.env['ALONCE_TABLE'] }),
  provider: httpProvider({ url, log: console.error }),
  ...telemetry,
})
