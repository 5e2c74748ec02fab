import { isUint8Array } from 'node:util/types'
import { arityOf, checkOnce, readable } from '../../check.ts'
import { AlonceError } from '../../errors.ts'
import { emitWarning } from '../../events.ts'
import { MAX_PLAIN_BYTES } from '../../idempotency/packing.ts'
import { leasesAround } from '../../lease/around.ts'
import { findContext, refuseDurable } from '../../lease/invocation.ts'
import { type Answers, exchange, REPLAYED } from './exchange.ts'
import { type Answering, outlivingClient } from './hang-up.ts'
import { type HttpIdempotencyOptions, type HttpSettings, httpSettings } from './options.ts'
import { brokenOff, emptied } from './problem.ts'
import { asked, type HttpRequest, parsedQuery } from './request.ts'

/**
 * `httpIdempotency` for handlers of the fetch standard (`Request` → `Response`): Hono, Node's own servers through an adapter,
 * and whatever else speaks it. Further arguments of the handler, and `this`, go through.
 *
 * Bodies are read whole, to compare and to store them: put a limit on requests in front of it. A response that streams events
 * (`text/event-stream`) is refused. With a key, a `request.signal` that the handler has read aborts up to two minutes late, and not after
 * the answer. From then on, `request.signal` is the host's own again.
 *
 * @throws AlonceError `CONFIG_INVALID` at once
 *
 * @example
 * const pay = fetchIdempotency(createPayment, { store, operation: 'create-payment', scope: callerOf })
 * app.post('/payments', logIn, (c) => pay(c.req.raw)) // the login check stands before the replay
 */
export function fetchIdempotency<A extends unknown[]>(
  handler: (request: Request, ...rest: A) => Response | Promise<Response>,
  options: HttpIdempotencyOptions<Request>,
): (request: Request, ...rest: A) => Promise<Response> {
  checkOnce(handler, 'handler')
  const settings = httpSettings(options)
  const answers = fetchAnswers(settings)
  let hasWarned = false
  async function idempotent(this: unknown, request: Request, ...rest: A): Promise<Response> {
    const run = async (): Promise<Response> => Reflect.apply(handler, this, [request, ...rest])
    if (!settings.methods.has(methodOf(request))) return run()
    refuseDurable([request, ...rest])
    const context = readable(() => findContext(rest))
    const around = leasesAround(context)
    if (readable(() => isTaken(request))) throw wasRead()
    // Anybody can break off an upload, or send a URL that is none, and at a rejection some hosts exit.
    const [read] = await Promise.allSettled([requestOf(request)])
    if (read.status === 'rejected') {
      warnOfUnread(read.reason)
      return answers.problem(brokenOff(settings, read.reason))
    }
    const seen = asked(read.value, request, settings.header)
    // Of a request that has broken off, some adapters give a part, or nothing. The answer to that must not count for its key.
    const message = seen.key.is === 'given' && request.body && whyCut(seen.request, request)
    if (message) {
      warnOfUnread({ message })
      return answers.problem(brokenOff(settings))
    }
    const isCompared = seen.key.is === 'given' && (settings.fingerprint?.length ?? 2) > 1
    // All payments would look alike. On some hosts a client can bring this about, too.
    if (isCompared && isEmptied(seen.request)) {
      if (!hasWarned)
        emitWarning(
          'alonce: a request has lost its body, and got 500. Unless its client has hung up, a parser has taken it: let none run first, such as express.json()',
        )
      hasWarned = true
      return answers.problem(emptied(settings))
    }
    const answer: Answering = (onRun) => exchange(settings, { asked: seen, context, around, answers, run, onRun })
    const { timer } = settings.plan.store.runtime
    return seen.key.is === 'given' ? outlivingClient(request, timer, answer) : answer()
  }
  // Some hosts pass no more arguments than a handler has parameters.
  return Object.defineProperty(idempotent, 'length', { value: Math.max(1, arityOf(handler)) })
}

function methodOf(request: Request): string {
  if (typeof request?.method === 'string' && 'headers' in request) return request.method.toUpperCase()
  throw new AlonceError('CONFIG_INVALID', 'fetchIdempotency takes a Request. In Hono that is c.req.raw.', { option: 'request' })
}

const MAX_CAUSES = 20
const causesTold = /* @__PURE__ */ new Set<string>()

/** It may be the server's own mistake. Only the first words: a URL may follow. */
function warnOfUnread(error: unknown): void {
  const { message = '', code } = Object(error)
  const words = /^(?:[a-z]+:? )*[a-z]+(?=:? |[.,]|$)/i.exec(`${message}`.slice(0, 100))?.[0]
  const cause = words ?? /^[A-Z\d_]{1,60}$/.exec(code)?.[0] ?? 'unknown'
  if (causesTold.has(cause) || causesTold.size >= MAX_CAUSES) return
  causesTold.add(cause)
  emitWarning(`alonce: a request could not be read, and was refused. Each cause is told once: ${cause}`)
}

/** Not by `URL`, which drops `/1000/..` and all behind a `#`, even one in the header `Host`. A router may still read them. */
const ORIGIN = /^\w+:\/\/[\w.:[\]-]+/

async function requestOf(request: Request): Promise<HttpRequest> {
  const target = `${request.url}`.replace(ORIGIN, '')
  const [path = ''] = target.split('?', 1)
  return {
    method: request.method.toUpperCase(),
    path,
    query: parsedQuery(target.slice(path.length)),
    body: request.body ? await requestBody(request) : Buffer.alloc(0),
    header: (name) => {
      const value = request.headers.get(name)
      return value === null ? [] : [value]
    },
  }
}

const isTaken = (message: Request | Response): boolean => message.bodyUsed || message.body?.locked === true

/** Not lines of it, each of which is an object. */
const JSON_TYPE = /^[^;]*[/+]json\s*(;|$)/i

/** `undefined`: nothing says that the body is only a part. */
function whyCut({ body, header }: HttpRequest, request: Request): string | undefined {
  const [length] = header('content-length')
  // Chunks of HTTP/1.1 that break off fail by themselves.
  const expected = Number(length ?? (header('transfer-encoding')[0] ? 1 : Number.POSITIVE_INFINITY))
  if (!(body.length < expected)) return undefined
  if (request.signal?.aborted) return 'its signal had aborted'
  // An adapter may have encoded it anew, but no part of an object of JSON is one. An empty body has a rule of its own.
  const isWhole = (): boolean =>
    JSON_TYPE.test(header('content-type')[0] ?? '') &&
    typeof readable(() => JSON.parse(new TextDecoder().decode(body))) === 'object'
  return length === undefined || body.length === 0 || isWhole() ? undefined : 'its body is shorter than it was declared'
}

/** A `Request` of these two methods never has a body. */
const isEmptied = ({ method, body, header }: HttpRequest): boolean =>
  body.length === 0 && Number(header('content-length')[0]) > 0 && method !== 'GET' && method !== 'HEAD'

const wasRead = (): AlonceError =>
  new AlonceError(
    'CONFIG_INVALID',
    'The body of the request has been read, and can’t be compared. Read a clone of it, request.clone(), in what comes before fetchIdempotency.',
    {
      option: 'request',
    },
  )

/** A clone and its original live as long as the original's body: some versions of `undici` cancel that when either is collected. */
const clones = /* @__PURE__ */ new WeakMap<object, object>()

/** Of a clone: somebody else reads the original. */
async function* chunksOf(original: Request | Response): AsyncGenerator<Uint8Array> {
  const clone = original.clone()
  // Bun before 1.4 would never collect them.
  if (original.body && !process.versions['bun']) clones.set(original.body, [clone, original])
  if (clone === original || !clone.body?.[Symbol.asyncIterator]) return yield Buffer.from(await clone.arrayBuffer())
  const reading = clone.body[Symbol.asyncIterator]()
  try {
    // A handler's own stream may be one of texts: servers send it, and `arrayBuffer` refuses it. Or it reuses its buffer.
    for (let next = await reading.next(); !next.done; next = await reading.next())
      yield typeof next.value === 'string' || isUint8Array(next.value) ? Buffer.from(next.value) : next.value
  } finally {
    // Not awaited: a clone waits for its twin.
    reading.return?.().catch(() => undefined)
  }
}

/** The original of a clone keeps every chunk, at hundreds of bytes each: a megabyte in single bytes would fill the heap. */
const MANY_CHUNKS = 10_000

async function requestBody(request: Request): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of chunksOf(request)) {
    bytes += chunk.byteLength
    if (chunks.push(chunk) > MANY_CHUNKS + bytes / 1024)
      throw Object.assign(new Error('its body has too many chunks'), { status: 413 })
  }
  // As on Lambda: `toString()` of a bare array, in a fingerprint, would be a list of numbers, and `buffer` Node's pool.
  return Buffer.from(new Uint8Array(Buffer.concat(chunks)).buffer)
}

/** @throws AlonceError `RESULT_TOO_LARGE`, but only at its end: the work may go on in there, and hold a connection */
async function responseBody(response: Response): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of chunksOf(response)) {
    bytes += chunk?.byteLength ?? 0
    if (bytes <= MAX_PLAIN_BYTES) chunks.push(chunk)
    else chunks.length = 0
  }
  if (bytes <= MAX_PLAIN_BYTES) return Buffer.concat(chunks)
  throw new AlonceError(
    'RESULT_TOO_LARGE',
    `The response has more than ${MAX_PLAIN_BYTES} bytes. Answer with a link to the data.`,
  )
}

/** The shape of Lambda's answers, so that one record serves both. */
interface Kept {
  readonly statusCode: number
  readonly headers: { readonly [name: string]: string }
  readonly body: string
  readonly isBase64Encoded: boolean
}

const fetchAnswers = ({ omitted }: HttpSettings): Answers<Response> => ({
  // Not by its class: some servers replace the global one.
  isAnswer: (value): value is Response => 'bodyUsed' in Object(value) && 'status' in Object(value),
  // The responses of some servers check their headers only when these are read.
  status: (answer) => (readable(() => isStandIn(answer)) ? 'streams' : statusOf(answer)),
  keep: (answer) => keep(answer, omitted),
  replay: (kept) => replayed(kept, omitted),
  unused: (answer, kept) => (isTaken(answer) ? madeAnew(answer, kept, omitted) : answer),
  unkept: (answer) => readable(() => failingWhenRead(answer)) ?? answer,
  problem: ({ status, headers, body }) => new Response(body, { status, headers }),
})

/** `Response.error()` has the status 0, which no server can send. A handler in JavaScript may return nothing. Some servers keep a text. */
const statusOf = (answer: Response): number => (answer?.status === 0 ? 502 : Number(answer?.status))

/**
 * `NextResponse.next()` and `.rewrite()` tell the host to run the route afterwards, and so would each replay. What such a server has
 * answered after a rewrite has that header too: it mostly has a URL, a body or another status.
 */
const passesOn = (answer: Response): boolean =>
  (answer?.headers?.has?.('x-middleware-next') || (answer?.headers?.has?.('x-middleware-rewrite') && answer.status === 200)) &&
  !answer.url &&
  !answer.body

/** The client gets another response than this one. */
const isStandIn = (answer: Response): boolean => passesOn(answer) || answer?.headers?.has?.('x-hono-already-sent')

async function keep(answer: Response, omitted: ReadonlySet<string>): Promise<{ readonly kept: Kept } | 'streams'> {
  if (isStandIn(answer)) return 'streams'
  if (answer.headers.get('content-type')?.toLowerCase().startsWith('text/event-stream')) {
    // Not awaited: a clone waits for its twin.
    answer.body?.cancel().catch(() => undefined)
    return 'streams'
  }
  const headers = Object.fromEntries([...answer.headers].filter(([name]) => !omitted.has(name.toLowerCase())))
  const bytes = await responseBody(answer)
  if (answer.url && isUnpacked(bytes, headers)) for (const name of ['content-encoding', 'content-length']) delete headers[name]
  return { kept: { statusCode: statusOf(answer), headers, ...encoded(bytes) } }
}

const TAB = 9

/** `fetch` unpacks the encodings that it knows, and leaves the headers of the packed body. */
function isUnpacked(bytes: Uint8Array, { 'content-encoding': encoding, 'content-length': length }: Kept['headers']): boolean {
  if (encoding === undefined) return false
  if (/^(x-)?gzip$/i.test(encoding)) return bytes[0] !== 0x1f || bytes[1] !== 0x8b
  if (length !== undefined && Number(length) !== bytes.length) return true
  // What is still packed is no text, or has control characters around it.
  return !encoded(bytes).isBase64Encoded && !bytes.some((byte) => byte < TAB)
}

function encoded(bytes: Uint8Array): Pick<Kept, 'body' | 'isBase64Encoded'> {
  try {
    return { body: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes), isBase64Encoded: false }
  } catch {
    return { body: Buffer.from(bytes).toString('base64'), isBase64Encoded: true }
  }
}

function replayed(kept: unknown, omitted: ReadonlySet<string>): Response {
  if (!isKept(kept)) {
    const message =
      'The request has run, but its stored result is no HTTP response, {"statusCode":…,"body":"…"}. Keep the operation’s name: under another, all retries would run again. If it was settled by hand, settle it --again; else let the code that stored it answer.'
    throw new AlonceError('RECORD_UNREADABLE', message)
  }
  const headers = new Headers(Object.entries(kept.headers ?? {}).filter(([name]) => !omitted.has(name.toLowerCase())))
  headers.set(REPLAYED, 'true')
  const body = Buffer.from(kept.body ?? '', kept.isBase64Encoded ? 'base64' : 'utf8')
  // No body at all where a status allows none: 204, 205, 304.
  return new Response(body.byteLength > 0 ? body : null, { status: Number(kept.statusCode), headers })
}

/** For the first caller: with its cookies, and without the mark of a replay. */
function madeAnew(answer: Response, kept: unknown, omitted: ReadonlySet<string>): Response {
  const made = replayed(kept, omitted)
  made.headers.delete(REPLAYED)
  for (const [name, value] of answer.headers) if (omitted.has(name.toLowerCase())) made.headers.append(name, value)
  return made
}

/** For a body that has broken off while it was read here. Its `cancel` would reject, and SvelteKit does not catch that. */
function failingWhenRead(answer: Response): Response | undefined {
  const { body } = answer
  if (!body || !process.getBuiltinModule('node:stream').isErrored(body as never)) return undefined
  return new Response(new ReadableStream({ pull: () => body.getReader().closed }, { highWaterMark: 0 }), answer)
}

const isKept = (kept: unknown): kept is Partial<Kept> & { readonly statusCode: unknown } =>
  typeof kept === 'object' && kept !== null && 'statusCode' in kept && typeof ((kept as Partial<Kept>).body ?? '') === 'string'
