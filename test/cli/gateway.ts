import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { localConfig } from '../support/dynamodb-table.ts'

export interface Refusals {
  /** Actions to refuse. */
  readonly denied?: readonly string[]
  /** Default: `AccessDeniedException`. */
  readonly deniedAs?: string
  /** An action that it answers by itself, with an empty success. */
  readonly swallowed?: string
  readonly stripDate?: boolean
  /** What it calls itself in the header `Server`. */
  readonly name?: string
  /** How many requests it answers before it is gone. */
  readonly answers?: number
}

export interface Gateway {
  readonly endpoint: string
  /** Actions that were requested. */
  readonly actions: ReadonlySet<string>
  close(): void
}

/** Forwards requests to DynamoDB Local, but refuses some, as IAM does. DynamoDB Local has no permissions. */
export async function gateway({
  denied = [],
  deniedAs = 'AccessDeniedException',
  swallowed,
  stripDate = false,
  name = 'Server',
  answers = Number.POSITIVE_INFINITY,
}: Refusals): Promise<Gateway> {
  const actions = new Set<string>()
  let left = answers
  const server = createServer(async (request, response) => {
    response.sendDate = !stripDate
    response.setHeader('server', name)
    const target = String(request.headers['x-amz-target'])
    actions.add(target.split('.')[1] ?? '')
    const body = Buffer.concat(await request.toArray())
    if (target.split('.')[1] === swallowed) return void response.end()
    if (denied.includes(target.split('.')[1] ?? '')) {
      response.writeHead(400, { 'content-type': 'application/x-amz-json-1.0' })
      response.end(JSON.stringify({ __type: `com.amazon.coral.service#${deniedAs}`, Message: 'not authorized' }))
      return
    }
    const headers = {
      'x-amz-target': target,
      'content-type': 'application/x-amz-json-1.0',
      authorization: String(request.headers.authorization),
    }
    const answer = await fetch(String(localConfig().endpoint), { method: 'POST', headers, body })
    if (--left === 0) {
      server.close()
      response.setHeader('connection', 'close')
    }
    const requestId = answer.headers.get('x-amzn-requestid') ?? ''
    response.writeHead(answer.status, { 'content-type': 'application/x-amz-json-1.0', 'x-amzn-requestid': requestId })
    response.end(Buffer.from(await answer.arrayBuffer()))
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return {
    endpoint: `http://127.0.0.1:${port}`,
    actions,
    close: () => {
      server.closeAllConnections()
      server.close()
    },
  }
}
