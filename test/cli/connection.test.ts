import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { ScanCommand } from '@aws-sdk/client-dynamodb'
import { expect, onTestFinished, test, vi } from 'vitest'
import { connect, send } from '../../lib/cli/dynamodb/connection.ts'
import { bestOf } from '../../lib/cli/raft/requests.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'

async function scanAfter(fail: (response: ServerResponse) => void): Promise<unknown> {
  for (const name of ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY']) vi.stubEnv(name, 'local')
  onTestFinished(() => void vi.unstubAllEnvs())
  let requests = 0
  await using server = createServer((_, response) => {
    response.setHeader('x-amzn-requestid', 'id')
    return ++requests === 1 ? fail(response) : response.end('{"Count":7}')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const connection = connect({ tableName: 'locks', namespace: 'default', region: 'local', endpoint })
  return await send(connection, new ScanCommand({ TableName: 'locks' }))
}

// Takes the five seconds of a socket's own time-out.
test('an answer of DynamoDB that stalls after its headers is asked for again', { tags: 'slow' }, async () => {
  expect(await scanAfter((response) => response.write('{'))).toMatchObject({ Count: 7 })
})

test('a request is repeated in the SDK’s adaptive mode too', async () => {
  vi.stubEnv('AWS_RETRY_MODE', 'adaptive')
  expect(await scanAfter((response) => response.writeHead(500).end('{}'))).toMatchObject({ Count: 7 })
})

test('O8 a status that breaks off is no wrong port', async () => {
  await using server = createServer(({ socket }) => socket.end('HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const asked = bestOf([endpointAt(`127.0.0.1:${(server.address() as AddressInfo).port}`, {})])
  await expect(asked).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
})
