/**
 * A result stays the text that it was. Other languages have ids and amounts that JavaScript would round, and to take megabytes apart
 * value by value would stop the member for seconds.
 */

/** The text of a member's value. `object` must be valid JSON. Of two with one name the last counts, as for `JSON.parse`. */
export function memberText(object: string, name: string): string | undefined {
  let found: string | undefined
  let [start, colon, depth] = [object.indexOf('{') + 1, 0, 0]
  for (let at = start; at < object.length; at++) {
    const char = object[at]
    if (char === '"') at = closingQuote(object, at)
    else if (char === '{' || char === '[') depth++
    else if (depth > 0) depth -= Number(char === '}' || char === ']')
    else if (char === ':') colon = at
    else if (colon > start && (char === ',' || char === '}')) {
      if (JSON.parse(object.slice(start, colon)) === name) found = object.slice(colon + 1, at).trim()
      start = at + 1
    }
  }
  return found
}

function closingQuote(text: string, opening: number): number {
  let at = opening + 1
  while (at < text.length && text[at] !== '"') at += text[at] === '\\' ? 2 : 1
  return at
}

/** A line of JSON. A `result` in bytes is JSON already. */
export function jsonLine(body: object): string | Uint8Array {
  if (!('result' in body && body.result instanceof Uint8Array)) return `${JSON.stringify(body)}\n`
  const { result, ...others } = body
  return Buffer.concat([Buffer.from(`${JSON.stringify(others).slice(0, -1)},"result":`), result, Buffer.from('}\n')])
}
