import type { IncomingMessage, ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { HELLO_HEADER, helloText } from '../../stores/raft/protocol.ts'
import { backupOf } from '../backup.ts'
import type { Desk } from '../desk.ts'
import { claimed } from '../mistakes.ts'
import type { ServerSettings } from '../options.ts'
import { HELLO_PATH } from '../peers/hello.ts'
import type { Transport } from '../peers/transport.ts'
import { type Audience, admit } from './access.ts'
import { api } from './api.ts'
import { jsonLine } from './json-text.ts'
import { changeMembers } from './members.ts'
import type { MemoryBudget } from './memory.ts'
import { openApi } from './openapi.ts'
import { Problem, type Said, STATUSES, saidOf } from './problem.ts'

/** What HTTP needs of the server. */
export interface Site {
  readonly settings: ServerSettings
  readonly transport: Transport
  readonly memory: MemoryBudget
  /** @throws Problem until the member runs */
  desk(): Desk
  onError(error: unknown): void
}

interface Page {
  readonly summary: string
  readonly audience: Audience
  readonly method?: 'post'
  serve(response: ServerResponse, site: Site): unknown
}

const PAGES: { readonly [path: string]: Page } = {
  '/health/live': {
    summary: 'The process answers',
    audience: 'anybody',
    serve: (response) => sendJson(response, 200, { status: 'live' }),
  },
  '/health/ready': {
    summary: 'The server grants locks; 503 if it does not',
    audience: 'anybody',
    async serve(response, site) {
      const { status } = await site.desk().status()
      sendJson(response, status === 'ready' ? 200 : 503, { status })
    },
  },
  '/metrics': {
    summary: 'Figures for Prometheus',
    audience: 'anybody',
    serve: async (response, site) =>
      response.setHeader('content-type', 'text/plain; version=0.0.4').end(await site.desk().metrics()),
  },
  '/openapi.json': { summary: 'This file', audience: 'anybody', serve: (response) => sendJson(response, 200, openApi(PAGES)) },
  '/v1/status': {
    summary: 'What alonce status shows',
    audience: 'clients',
    serve: async (response, site) => sendJson(response, 200, await site.desk().status()),
  },
  '/v1/members': {
    summary: 'On the leader: ?remove=NAME, or ?replace=NAME&by=ADDRESS',
    audience: 'operators',
    method: 'post',
    async serve(response, site) {
      await changeMembers(response.req, site.desk().member.node, site.transport)
      sendJson(response, 200, { status: 'changed' })
    },
  },
  [HELLO_PATH]: {
    summary: 'Between members',
    audience: 'members',
    method: 'post',
    serve: (response, { transport }) => response.setHeader(HELLO_HEADER, helloText(transport.answer(response.req))).end(),
  },
  '/v1/backup': {
    summary: 'All records, for alonce restore',
    audience: 'operators',
    async serve(response, site) {
      if (site.transport.claimant) throw new Problem('unavailable', claimed(site.transport.claimant))
      const backup = backupOf(site.desk().member)
      // A backup that breaks off lacks its checksum, so the receiver knows.
      await pipeline(backup, response.setHeader('content-type', 'application/octet-stream')).catch(() => undefined)
    },
  },
}

/** Answers every request that is not an upgrade. Never rejects. */
export async function route(request: IncomingMessage, response: ServerResponse, site: Site): Promise<void> {
  try {
    const [path = ''] = (request.url ?? '').split('?', 1)
    const page = Object.hasOwn(PAGES, path) ? PAGES[path] : undefined
    admit(request, page?.audience ?? 'clients', site.settings)
    if (page && !(page.method ? ['POST'] : ['GET', 'HEAD']).includes(request.method ?? '')) throw new Problem('wrong-method')
    if (page) return void (await page.serve(response, site))
    const answer = await api(
      request,
      (kind, body) => site.desk().forwarder.ask(kind, body),
      (bytes) => site.memory.reserve(response, bytes),
    )
    if ('view' in answer) sendJson(response, 200, answer.view)
    else say(response, answer.said)
  } catch (error) {
    const said = saidOf(error)
    if (said.status === 'error') site.onError(error)
    say(response, said)
  }
}

export function say(response: ServerResponse, said: Said): void {
  const [code, meaning] = STATUSES[said.status]
  if (said.retryAfterMs !== undefined) response.setHeader('retry-after', Math.ceil(said.retryAfterMs / 1000))
  if (said.status === 'unauthorized') response.setHeader('www-authenticate', 'Bearer')
  sendJson(response, code, code < 400 ? said : { ...said, detail: said['detail'] ?? meaning })
}

function sendJson(response: ServerResponse, code: number, body: object): void {
  response.statusCode = code
  response.setHeader('content-type', 'application/json').setHeader('cache-control', 'no-store')
  response.end(jsonLine(body))
}
