import { validateHeaderName, validateHeaderValue } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import { readable } from '../check.ts'
import { jsonCodec, storedError, storedValue } from '../idempotency/result-encoding.ts'
import type { StoredResult } from '../records/record.ts'
import { UsageError } from './host.ts'

/** What an operator settles an operation with. */
export interface GivenOutcome {
  /** JSON, or the word `undefined`. */
  readonly result?: string | undefined
  /** In its place: the members of an error, as JSON. */
  readonly error?: string | undefined
}

/** @throws UsageError */
export async function outcomeOf({ result, error }: GivenOutcome, maxBytes: number): Promise<StoredResult> {
  if (error !== undefined && result === undefined) return parseError(error, maxBytes)
  if (error !== undefined || result === undefined)
    throw new UsageError('Give either --result, which calls return, or --error, which they throw.')
  // As it was typed: JavaScript would round a long number, which clients in other languages keep.
  return storedValue(parseResult(result), { ...jsonCodec, encode: () => Buffer.from(result) }, maxBytes)
}

/** A caller may tell a decline by any member, so none may be dropped without a word. */
function parseError(text: string, maxBytes: number): StoredResult {
  const given = Object(readable(() => JSON.parse(text)))
  checkHeaders(given.headers)
  const error = { message: given.name, ...given }
  const stored = storedError(error, maxBytes)
  if (given.name && isDeepStrictEqual(jsonCodec.decode(stored.body as Uint8Array), error)) return stored
  throw new UsageError(
    `--error must be JSON with a name, such as '{"name":"CardDeclined"}'. It may have a message, a code, a number as status or statusCode, expose and headers: other members are not stored, nor headers of credentials.`,
  )
}

/** Express throws where nobody catches it, and would end at each call. */
function checkHeaders(headers: unknown): void {
  try {
    for (const [name, value] of Object.entries(headers ?? {})) {
      if (/^(trailer|transfer-encoding)$/i.test(name)) throw new Error('It needs a body in chunks.')
      validateHeaderName(name)
      validateHeaderValue(name, value)
    }
  } catch {
    throw new UsageError(
      '--error has a header that HTTP can’t send. Write its name and value in ASCII, on one line, and no Trailer or Transfer-Encoding.',
    )
  }
}

function parseResult(text: string): unknown {
  if (text === 'undefined') return undefined
  try {
    return JSON.parse(text)
  } catch {
    throw new UsageError(
      `--result must be JSON, such as '{"id":"ch_1"}' or '"text"', or undefined for a function without a result.`,
    )
  }
}
