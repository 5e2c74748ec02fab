import { RESOURCES } from './api.ts'
import { FIELDS, REQUIRED } from './fields.ts'
import { STATUSES, type Status } from './problem.ts'
import type { Action, Resource } from './resource.ts'

const whole = (description: string): object => ({ type: 'integer', format: 'int64', description })
const text = (description: string): object => ({ type: 'string', description })
const json = (schema: object): object => ({ 'application/json': { schema } })

const HOLDER = {
  type: 'object',
  properties: { label: text('As the holder gave it.'), leaseMs: whole('What is left of its lease.') },
}

const ANSWER = {
  type: 'object',
  required: ['status'],
  properties: {
    status: text('What came of the request.'),
    detail: text('A sentence for people.'),
    fence: whole('Rises with each grant. Pass it to the resource, and let the resource refuse a smaller one.'),
    leaseMs: whole('How long it is yours, counted from when you sent the request.'),
    retryAfterMs: whole('When it is worth asking again.'),
    holder: HOLDER,
    holders: { type: 'array', items: HOLDER },
    attempt: whole('1 for the first.'),
    downstreamKey: text('The same for every attempt: the idempotency key for your payment provider.'),
    result: { description: 'As it was stored.' },
    error: {
      type: 'object',
      description: 'Instead of result: a stored error’s name and message, and any code, status and statusCode.',
    },
    maybeApplied: { type: 'boolean', description: 'Whether this request may have been applied.' },
  },
}

const EVERYWHERE: readonly Status[] = ['invalid', 'unauthorized', 'forbidden', 'unavailable']
const content = json({ $ref: '#/components/schemas/Answer' })

interface Described {
  readonly summary: string
  readonly audience: string
  readonly method?: string
}

/** The API in OpenAPI 3.1, made of what serves it. `docs/reference/openapi.json` is a copy. */
export function openApi(pages: { readonly [path: string]: Described }): object {
  const others = Object.entries(pages).map(([path, { summary, audience, method = 'get' }]) => [
    path,
    { [method]: { summary, ...(audience === 'anybody' && { security: [] }), responses: { 200: { description: summary } } } },
  ])
  return {
    openapi: '3.1.0',
    info: { title: 'Alonce', version: '1', description: 'Locks with leases and fences, and operations that run once.' },
    servers: [{ url: 'http://127.0.0.1:7420' }],
    security: [{ secret: [] }, {}],
    paths: Object.fromEntries([...RESOURCES.flatMap(pathsOf), ...others]),
    components: { schemas: { Answer: ANSWER }, securitySchemes: { secret: { type: 'http', scheme: 'bearer' } } },
  }
}

function pathsOf({ path, states, actions, parameters: meanings }: Resource): (readonly [string, object])[] {
  const parameters = Object.entries(meanings).map(([name, description]) => {
    const required = path.includes(`{${name}}`)
    return { name, in: required ? 'path' : 'query', required, description, schema: { type: 'string' } }
  })
  const found = { description: states.map((state) => `\`${state}\``).join(', '), content }
  const get = { summary: 'Show the record', responses: { 200: found, ...responsesOf(EVERYWHERE) } }
  const posts = Object.entries(actions).map(
    ([name, action]) => [`${path}/${name}`, { parameters, post: postOf(name, action) }] as const,
  )
  return [[path, { parameters, get }], ...posts]
}

function postOf(operationId: string, { summary, fields, statuses }: Action): object {
  const properties = Object.fromEntries(
    fields.map((name) => [name, { ...FIELDS[name], ...(FIELDS[name].type === 'integer' && { format: 'int64' }) }]),
  )
  const required = fields.filter((name) => REQUIRED.includes(name))
  const requestBody = { required: true, content: json({ type: 'object', required, properties, additionalProperties: false }) }
  return { operationId, summary, requestBody, responses: responsesOf([...statuses, ...EVERYWHERE]) }
}

function responsesOf(statuses: readonly Status[]): object {
  const byCode = [...Map.groupBy(statuses, (status) => STATUSES[status][0])]
  const meaning = (status: Status): string => `\`${status}\`: ${STATUSES[status][1]}`
  return Object.fromEntries(byCode.map(([code, some]) => [code, { description: some.map(meaning).join('\n\n'), content }]))
}
