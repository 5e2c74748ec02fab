import { JMESPathError, JMESPathTypeError, search } from '@aws-lambda-powertools/jmespath'
import { PowertoolsFunctions } from '@aws-lambda-powertools/jmespath/functions'
import { AlonceError, configInvalid } from '../errors.ts'
import type { KeyPart } from '../records/key.ts'

type Searched = Parameters<typeof search>[1]

const MAX_EXPRESSION_CHARS = 1024
const LITERAL = /'[^']*'|`[^`]*`/g
/** `['user', 'id']` is a list of two texts, where `["user", "id"]` selects two members. */
const ONLY_TEXTS = /(^|(?<!\|)\|)\s*'\s*$|(?<!contains\(\s*)[[{](\s*((\w+|"[^"]*")\s*:\s*)?'\s*,?)+[\]}]/
/** In `'order-id' || id` the text is always taken. */
const TEXT_FIRST = /^\s*('\s*\|\||(to_string|not_null)\(\s*'\s*[,)])/
/** What `powertools_base64` makes of bytes that are no UTF-8: different ones become the same text. */
const UNDECODED = '\ufffd'

/**
 * Those of Powertools change what they are given, and the handler would get the event in another order. Whatever their types say,
 * they are called with the list of their arguments.
 */
class Functions extends PowertoolsFunctions {
  override funcSort(args: never): unknown[] {
    return super.funcSort(copiesOf(args))
  }

  override funcReverse(args: never): string | unknown[] {
    return super.funcReverse(copiesOf(args))
  }
}

const copiesOf = (args: readonly unknown[]): never => args.map((arg) => (Array.isArray(arg) ? [...arg] : arg)) as never

/**
 * A key function from a JMESPath expression over the first argument: the event, or a batch's record. Powertools' functions
 * `powertools_json`, `powertools_base64` and `powertools_base64_gzip` are there. Whatever is missing is a missing key, in a
 * list or an object too: `[tenant, id]` of an event without a tenant is no key that two tenants could share. So is what those
 * functions can't decode. It is not for a `fingerprint`: there, all payloads in which it finds nothing would count as one.
 *
 * @throws AlonceError `CONFIG_INVALID` at once, for what is no expression
 *
 * @example
 * makeIdempotent(charge, { store, operation: 'charge', key: jmespath('powertools_json(body).paymentId') })
 */
export function jmespath(expression: string): (event: unknown) => KeyPart {
  const customFunctions = new Functions()
  const find = (event: unknown): unknown => search(expression, event as Searched, { customFunctions })
  checkExpression(expression, find)
  return (event) => {
    try {
      const found = find(event) ?? undefined
      const isLossy = expression.includes('powertools_base64') && JSON.stringify(found)?.includes(UNDECODED)
      if (isLossy)
        throw new AlonceError('KEY_INVALID', `"${expression}" has found bytes that are no UTF-8. Leave them in Base64.`)
      return found as KeyPart
    } catch (error) {
      throw unusable(expression, error)
    }
  }
}

/** There is no compiler to ask, so it is tried on an event without members: whatever is wrong but that they are missing shows. */
function checkExpression(expression: unknown, find: (event: unknown) => unknown): void {
  if (typeof expression !== 'string' || expression.trim() === '' || expression.length > MAX_EXPRESSION_CHARS) {
    throw configInvalid('expression', `must be a JMESPath expression of 1 to ${MAX_EXPRESSION_CHARS} characters.`)
  }
  const shape = expression.replace(LITERAL, "'")
  if (ONLY_TEXTS.test(shape) || TEXT_FIRST.test(shape)) {
    throw configInvalid('expression', 'is the same for every event. Write names of members without quotes, or in double ones.')
  }
  try {
    find({})
  } catch (error) {
    if (error instanceof JMESPathTypeError) return
    throw configInvalid('expression', `is no JMESPath expression. ${error instanceof Error ? error.message : ''}`)
  }
}

function unusable(expression: string, error: unknown): unknown {
  if (error instanceof JMESPathTypeError) {
    const message = `The event has no key: "${expression}" found a value of another type, or none, where a function needs one.`
    // Without its cause, which holds the value.
    return new AlonceError('KEY_MISSING', message)
  }
  // A part that the trial at construction did not come to.
  return error instanceof JMESPathError ? configInvalid('expression', `can't be evaluated. ${error.message}`) : error
}
