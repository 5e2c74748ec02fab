import { readable } from '../../check.ts'
import { AlonceError } from '../../errors.ts'
import { isNoId } from '../../idempotency/key.ts'
import type { Payload } from '../../idempotency/options.ts'
import { sha256 } from '../../runtime.ts'

/** A request, whatever brought it here. */
export interface HttpRequest {
  readonly method: string
  readonly path: string
  /** `too-long`: beyond `MAX_PARAMETERS`, and not read. */
  readonly query: 'too-long' | readonly (readonly [name: string, value: string])[]
  readonly body: Uint8Array
  /** A middleware has parsed the body, which is now the JSON of that. */
  readonly isParsed?: boolean
  /** All values of a header, in whatever case its name was sent. */
  header(name: string): readonly string[]
}

/** What key, scope and fingerprint are computed from. */
export interface Asked {
  readonly request: HttpRequest
  /** As the user's functions get it: an event, or a `Request`. */
  readonly original: unknown
  readonly key: HeaderKey
}

export const asked = (request: HttpRequest, original: unknown, header: string): Asked => ({
  request,
  original,
  key: headerKey(request.header(header)),
})

/** Of a query that is compared: the client chooses how many there are, and each takes time. */
export const MAX_PARAMETERS = 1000
const TOO_MANY_PARAMETERS = `The query has more than ${MAX_PARAMETERS} parameters. Send fewer, or send them in the body.`

const PLAIN_PARAMETER = /^[\w.-]+=[\w.,:~-]*$/

/** `text` begins with its `?`. Routers decode in many ways: unless there is nothing to decode, the text itself counts too. */
export function parsedQuery(text: string): HttpRequest['query'] {
  const sent = text.slice(1).split('&', MAX_PARAMETERS + 1)
  if (sent.length > MAX_PARAMETERS) return 'too-long'
  // Node would throw and catch for each part, and a burst of such queries would block the process.
  if (text.includes('%') && readable(() => decodeURIComponent(text)) === undefined) return [['', text]]
  const pairs = [...new URLSearchParams(text)]
  return pairs.length === 0 || sent.every((one) => PLAIN_PARAMETER.test(one)) ? pairs : [...pairs, ['', text]]
}

/** A path, or an entry that is empty or only a port. */
const NO_HOST = /[/?#\\]|(?:^|,)[ \t]*(?:[:,]|$)/

/** Why the default fingerprint can't compare this request, for its client. */
export function objectionTo({ query, header }: HttpRequest): string | undefined {
  if (query === 'too-long') return TOO_MANY_PARAMETERS
  // Adapters put them before the path, where they would stand for another one, or leave its first segment to be the host.
  const odd = ['Host', 'X-Forwarded-Host', 'X-Forwarded-Proto'].find((name) =>
    header(name.toLowerCase()).some((value) => (value === '' ? name === 'Host' : NO_HOST.test(value))),
  )
  if (odd) return `The header ${odd} has an empty entry, or a path. Send only what its name says.`
  // Hosts read the first, the last or all of them, and may not tell us whether they came in one line.
  const twice = ['Content-Type', 'Content-Encoding'].find((name) => {
    const values = header(name).join().split(',')
    return new Set(values.map((value) => value.trim())).size > 1
  })
  return twice && `The header ${twice} has more than one value. Send it once, and without a comma.`
}

/**
 * Parameters of one name keep their order; otherwise it says nothing.
 *
 * @throws AlonceError `KEY_INVALID`
 */
export function defaultFingerprint(request: HttpRequest): Payload {
  const { method, path, query } = request
  const objection = objectionTo(request)
  if (objection || query === 'too-long') throw new AlonceError('KEY_INVALID', objection ?? TOO_MANY_PARAMETERS)
  const { type, body } = withoutBoundary(request)
  // They choose the parser, and the same bytes can be two amounts for two parsers.
  const reading = [type, ...request.header('content-encoding')]
  // These keep the fingerprint that they had before the two headers counted.
  const isUsual = reading.join() === 'application/json' || body.length === 0
  const values = new Map<string, string[]>()
  for (const [name, value] of query) values.getOrInsert(name, []).push(value)
  const sorted = [...values].sort(([a], [b]) => (a < b ? -1 : 1))
  // As one text: thousands of parameters would take long to check one by one.
  return [method, path, JSON.stringify(sorted), sha256(body), ...(isUsual ? [] : reading)]
}

interface Content {
  readonly type: string
  readonly body: Uint8Array
}

/** What clients use of RFC 2046, section 5.1.1, and `*`. */
const BOUNDARY = /;\s*boundary=("?)([\w*+./:=-]{1,70})\1(?=;|$)/i
/** The client chooses how many there are, and each takes time and memory. */
const MAX_PARTS = 10_000
/** Parsers disagree on a second boundary, and some look for their type anywhere in the header. */
const isAmbiguous = (type: string): boolean => /urlencoded/i.test(type) || type.split(/boundary\s*[*=]/i).length > 2

/**
 * Clients draw a new one whenever they send a form. A 422 would tell them to pay again, under a new key. But the client chooses it, so it
 * is left out only where it does nothing but delimit the parts.
 */
function withoutBoundary({ header, body, isParsed }: HttpRequest): Content {
  const type = header('content-type').join(', ')
  const content = { type, body }
  const [, , boundary] = BOUNDARY.exec(type) ?? []
  if (boundary === undefined || !/^multipart\//i.test(type) || isAmbiguous(type)) return content
  const parts = `\r\n${Buffer.from(body).toString('latin1')}`.split(`\r\n--${boundary}`, MAX_PARTS + 1)
  if (parts.length > MAX_PARTS || (parts.length === 1 && !isParsed)) return content
  if (parts.some((part) => part.includes(boundary) || !/^(--)?(\r\n|$)/.test(part))) return content
  const rest = Buffer.from(parts.map((part) => `${part.length}:${part}`).join(''), 'latin1')
  // Some parsers read a boundary only up to a `=`.
  const stem = boundary.split('=', 1).filter((cut) => parts.some((part) => part.includes(cut)))
  // No header has a line break, so no request that is compared as it is can look like this one.
  return { type: type.replace(BOUNDARY, `\n${stem}`), body: rest }
}

/** What the header says. A wrong one is an expected outcome: the answer says why. */
type HeaderKey =
  { readonly is: 'given'; readonly key: string } | { readonly is: 'missing' } | { readonly is: 'invalid'; readonly why: string }

const MAX_KEY_CHARS = 255
/** Every character escaped, and as much for parameters: what is longer is not looked at. */
const MAX_RAW_CHARS = 1024

/** Printable ASCII; `"` and `\` are escaped by `\`. RFC 9651, section 3.3.3. */
const QUOTED = /^"((?:[\x20\x21\x23-\x5b\x5d-\x7e]|\\["\\])*)"(.*)$/
/** None is defined for this header, and unknown ones are ignored. RFC 9651, section 3.1.2. */
const PARAMETERS = /^(?: *; *[a-z*][a-z0-9_.*-]*(?:=(?:"(?:[^"\\]|\\.)*"|[^;" ]+))?)*$/
/** What many clients send. A comma is what joins two headers of one name. */
const BARE = /^[\x20\x21\x23-\x2b\x2d-\x7e]+$/

/**
 * The key in the values of the header `Idempotency-Key` (draft-ietf-httpapi-idempotency-key-header): a string of structured
 * fields, and the bare text without its quotes as well. `"a"` and `a` are one key.
 */
export function headerKey(values: readonly string[]): HeaderKey {
  const [first, ...more] = values
  if (first === undefined) return { is: 'missing' }
  if (more.length > 0) return invalid('was sent more than once')
  // First of all: the time that a regular expression takes may grow with the square of the length.
  if (first.length > MAX_RAW_CHARS) return tooLong
  const raw = first.replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, '')
  return checked(raw.startsWith('"') ? unquoted(raw) : bare(raw))
}

function bare(raw: string): string | HeaderKey {
  return raw === '' || BARE.test(raw) ? raw : invalid('may hold printable ASCII only, and needs quotes around a comma or a quote')
}

function unquoted(raw: string): string | HeaderKey {
  const [matched, content = '', rest = ''] = QUOTED.exec(raw) ?? []
  if (matched === undefined || !PARAMETERS.test(rest)) return invalid('is not a string as structured fields have it (RFC 9651)')
  return content.replace(/\\(.)/g, '$1')
}

function checked(key: string | HeaderKey): HeaderKey {
  if (typeof key !== 'string') return key
  if (key === '') return invalid('is empty')
  if (isNoId(key)) return invalid('holds what a client sends for a missing value, or an unfilled template')
  return key.length > MAX_KEY_CHARS ? tooLong : { is: 'given', key }
}

const invalid = (why: string): HeaderKey => ({ is: 'invalid', why })
const tooLong = invalid(`has more than ${MAX_KEY_CHARS} characters`)
