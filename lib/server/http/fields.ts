import { isNoId } from '../../idempotency/key.ts'
import { DAY_MS, MAX_RETAIN_MS } from '../../records/time.ts'
import { MIN_LEASE_MS } from '../../stores/raft/protocol.ts'
import { memberText } from './json-text.ts'
import { Problem } from './problem.ts'

/** The body of a request, with its defaults. An action has only the fields that it names. */
export interface Fields {
  readonly owner: string
  readonly leaseMs: number
  readonly retainMs: number
  readonly retainFailedMs: number
  readonly fence: number
  readonly label: string | undefined
  readonly hold: boolean
  readonly resent: boolean
  readonly fingerprint: unknown
  readonly downstream: string
  /** As JSON. */
  readonly result: string
}

/** As much of JSON Schema as the fields need. It checks the requests, and stands in the OpenAPI file. */
type Schema = { readonly description: string; readonly default?: string | number | boolean } & (
  | { readonly type: 'string'; readonly minLength: number; readonly maxLength: number }
  | { readonly type: 'integer'; readonly minimum: number; readonly maximum: number }
  | { readonly type?: 'boolean' }
)

export const FIELDS: { readonly [name in keyof Fields]: Schema } = {
  owner: {
    type: 'string',
    minLength: 1,
    maxLength: 128,
    description: 'Names one attempt: a new random id for each, and the same one in all its requests.',
  },
  leaseMs: { type: 'integer', minimum: MIN_LEASE_MS, maximum: DAY_MS, default: 60_000, description: 'How long it stays yours.' },
  retainMs: { type: 'integer', minimum: 1, maximum: MAX_RETAIN_MS, default: DAY_MS, description: 'How long it is replayed.' },
  // Not `retainMs`: whoever gave that to `begin` would believe that it counts for the result.
  retainFailedMs: {
    type: 'integer',
    minimum: 1,
    maximum: MAX_RETAIN_MS,
    default: DAY_MS,
    description: 'How long the fingerprint counts if this attempt has no result. Give the same to begin and abandon.',
  },
  fence: { type: 'integer', minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description: 'The fence of the grant.' },
  label: { type: 'string', minLength: 0, maxLength: 256, description: 'Shown to people. Never a secret.' },
  hold: { type: 'boolean', default: false, description: 'If this attempt dies, no other begins until an operator decides.' },
  resent: { type: 'boolean', default: false, description: 'You have sent this request before, and had no answer.' },
  fingerprint: { description: 'Any JSON. The same key with another fingerprint is refused.' },
  downstream: {
    type: 'string',
    minLength: 1,
    maxLength: 128,
    default: 'http',
    description: 'The name of the downstreamKey. If the library runs this operation too, the name that it uses.',
  },
  result: { description: 'Any JSON, up to 6 MiB. Every later begin gets it.' },
}

export const REQUIRED: readonly (keyof Fields)[] = ['owner', 'fence', 'result']

/** An unknown field is refused: a misspelt `fingerprint` would take a protection away without a word. @throws Problem */
export function fieldsOf(text: string, names: readonly (keyof Fields)[]): Fields {
  const body = objectOf(text)
  const unknown = Object.keys(body).find((name) => !(names as readonly string[]).includes(name))
  if (unknown !== undefined)
    throw new Problem('invalid', `"${unknown.slice(0, 40)}" is no field of this request. It takes ${names.join(', ')}.`)
  if (typeof body['owner'] === 'string' && isNoId(body['owner']))
    throw new Problem(
      'invalid',
      `"owner" is what a client sends for a missing value, or an unfilled template. ${FIELDS.owner.description}`,
    )
  if ('result' in body) body['result'] = memberText(text, 'result')
  return Object.fromEntries(names.map((name) => [name, checked(name, body[name])])) as unknown as Fields
}

function objectOf(text: string): { [name: string]: unknown } {
  try {
    const body = JSON.parse(text) as unknown
    if (typeof body === 'object' && body !== null && !Array.isArray(body)) return body as { [name: string]: unknown }
  } catch {
    // The parser's message would repeat a part of the body.
  }
  throw new Problem('invalid', 'The body must be a JSON object.')
}

function checked(name: keyof Fields, value: unknown): unknown {
  const schema = FIELDS[name]
  if (value === undefined && !REQUIRED.includes(name)) return schema.default
  const demand = value === undefined ? 'given' : unmet(schema, value)
  if (demand === undefined) return value
  throw new Problem('invalid', `"${name}" must be ${demand}. ${schema.description}`)
}

function unmet(schema: Schema, value: unknown): string | undefined {
  if (schema.type === 'string') {
    const { minLength, maxLength } = schema
    const fits = typeof value === 'string' && value.length >= minLength && value.length <= maxLength && value.isWellFormed()
    return fits ? undefined : `a text of ${minLength} to ${maxLength} characters`
  }
  if (schema.type === 'integer') {
    const { minimum, maximum } = schema
    const fits = typeof value === 'number' && Number.isInteger(value) && value >= minimum && value <= maximum
    return fits ? undefined : `a whole number from ${minimum} to ${maximum}`
  }
  return schema.type === 'boolean' && typeof value !== 'boolean' ? 'true or false' : undefined
}
