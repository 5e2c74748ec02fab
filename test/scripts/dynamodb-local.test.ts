import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, inject, test } from 'vitest'
import { freePort, untilUp } from '../../scripts/dynamodb-local.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'

test('a port is given out once, though nobody listens on it yet', async () => {
  const given = await freePort()
  const draws = [given]
  let next = 19_000
  expect(await freePort(() => draws.pop() ?? next++)).not.toBe(given)
})

// On Linux 127.0.0.2 reaches whatever listens on all addresses.
test.skipIf(dynamodbMissing)('DynamoDB Local, which has no login, listens on 127.0.0.1 alone', async () => {
  const { endpoint } = Object(inject('dynamodb'))
  await untilUp(endpoint)
  const port = Number(new URL(endpoint).port)
  async function accepts(host: string): Promise<boolean> {
    const socket = connect({ port, host, signal: AbortSignal.timeout(5000) })
    const isConnected = await once(socket, 'connect').then(Boolean, () => false)
    socket.destroy()
    return isConnected
  }
  expect([await accepts('127.0.0.1'), await accepts('127.0.0.2')]).toEqual([true, false])
})
