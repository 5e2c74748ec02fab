import type { IncomingMessage } from 'node:http'
import type { Command, ReplyTo } from '../../records/command.ts'
import { decodeRecord, decodeReply, encodeRequest } from '../../stores/raft/codec.ts'
import { type Answer, MAX_RESULT_BYTES, type RequestKind } from '../../stores/raft/protocol.ts'
import { failureError } from '../../stores/raft/refusals.ts'
import { fieldsOf } from './fields.ts'
import { locks } from './locks.ts'
import { type Reserve, SMALL_BYTES } from './memory.ts'
import { operations } from './operations.ts'
import { Problem, type Said } from './problem.ts'
import { decoded, type Execute, type Resource } from './resource.ts'

type Ask = (kind: RequestKind, body: Uint8Array) => Promise<Answer>

export const RESOURCES: readonly Resource[] = [locks, operations]

const MAX_BODY_BYTES = MAX_RESULT_BYTES + 4096

/** Serves a request for a lock or an operation. @throws Problem, AlonceError */
export async function api(
  request: IncomingMessage,
  ask: Ask,
  reserve: Reserve,
): Promise<{ readonly said: Said } | { readonly view: object }> {
  // Not by `URL`, which would take a key ".." for a step upwards.
  const [path = '', query = ''] = (request.url ?? '').split(/\?(.*)/s)
  if (/[^!-~]|#/.test(path + query)) throw new Problem('invalid', 'The URL must be percent-encoded.')
  const [, version, kind, ...segments] = path.split('/')
  const resource = RESOURCES.find((known) => known.path.startsWith(`/${version}/${kind}/`))
  if (!resource || segments.length === 0) throw new Problem('not-found')
  const last = segments.at(-1) ?? ''
  const action = segments.length > 1 && Object.hasOwn(resource.actions, last) ? resource.actions[last] : undefined
  if (request.method !== (action ? 'POST' : 'GET'))
    throw new Problem(
      'wrong-method',
      `POST to ${resource.path}/${Object.keys(resource.actions).join(' | ')}, or GET ${resource.path}.`,
    )
  const key = resource.keyOf(action ? segments.slice(0, -1) : segments, queryOf(query, resource))
  const askWithin: Ask = async (...asked) => {
    const answer = await ask(...asked)
    reserve(answer.body.length)
    return answer
  }
  if (action) {
    const maxBytes = action.fields.includes('result') ? MAX_BODY_BYTES : SMALL_BYTES
    const fields = fieldsOf(await bodyOf(request, maxBytes), action.fields)
    return { said: await action.run({ ...fields, key }, executor(askWithin, fields.resent), reserve) }
  }
  const { body, nowMs } = await answered(askWithin, 'read', Buffer.from(key))
  return { view: await resource.view(body.length === 0 ? undefined : decodeRecord(body), nowMs, reserve) }
}

function queryOf(text: string, { path, parameters }: Resource): URLSearchParams {
  // `URLSearchParams` would make one character of all that it can't decode, and so one tenant of several.
  if (text !== '') decoded(text)
  const query = new URLSearchParams(text)
  const isKnown = (name: string): boolean => Object.hasOwn(parameters, name) && !path.includes(`{${name}}`)
  if ([...query.keys()].every((name) => isKnown(name) && query.getAll(name).length === 1)) return query
  throw new Problem('invalid', 'The query has an unknown parameter, or one twice. Write a "?" in a name or key as %3F.')
}

async function bodyOf(request: IncomingMessage, maxBytes: number): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  try {
    // To its end, even if it is too large: many clients read no answer before.
    for await (const chunk of request as AsyncIterable<Buffer>) {
      bytes += chunk.length
      if (bytes <= maxBytes) chunks.push(chunk)
    }
    if (bytes <= maxBytes) return new TextDecoder('utf-8', { fatal: true }).decode(Buffer.concat(chunks))
  } catch {
    throw new Problem('invalid', 'The body must be whole, and UTF-8.')
  }
  throw new Problem('too-large')
}

function executor(ask: Ask, resent: boolean): Execute {
  return async <C extends Command>(command: C) => {
    const request = encodeRequest({ command, resent, firstSentAtMs: undefined, deadlineMs: undefined })
    const { body, nowMs } = await answered(ask, 'execute', request)
    const reply = decodeReply(body)
    if ('refused' in reply) throw failureError('The server', { outcome: reply.refused, retryAfterMs: reply.retryAfterMs }, false)
    return { ...(reply as ReplyTo<C>), nowMs }
  }
}

async function answered(ask: Ask, kind: RequestKind, request: Uint8Array): Promise<{ body: Uint8Array; nowMs: number }> {
  const { outcome, body, time } = await ask(kind, request)
  if (outcome !== 'done') throw failureError('The server', { outcome }, outcome === 'unknown')
  return { body, nowMs: time?.earliest ?? 0 }
}
