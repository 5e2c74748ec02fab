import type { Command, ReplyTo, SendOptions } from '../../records/command.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import type { ClockReading, Interval } from '../../records/time.ts'
import { type Runtime, sleep } from '../../runtime.ts'
import { ServerClock } from '../server-clock.ts'
import type { Capabilities, Store, Waiting } from '../store.ts'
import { type Server, ServerCall, Silence } from './call.ts'
import { decodeRecord, decodeReply, encodeRequest } from './codec.ts'
import { MAX_REQUEST_BYTES } from './frames.ts'
import {
  BYTES_PER_MS,
  jsonBody,
  type Listed,
  type ListRequest,
  MAX_RESULT_BYTES,
  MIN_LEASE_MS,
  NO_BODY,
  textOf,
} from './protocol.ts'
import type { Failure } from './refusals.ts'
import { Uploads } from './uploads.ts'

/** A command says when it was first sent. After this long we no longer know the cluster's time well enough for that. */
const MAX_CLOCK_AGE_MS = 60_000

/** The store on a `Link`. It has no session: the rules know a command that comes again by its owner and its first sending (R6). */
export class RaftClient implements Store {
  readonly name = 'raft'
  readonly capabilities: Capabilities = { minLeaseMs: MIN_LEASE_MS, maxResultBytes: MAX_RESULT_BYTES }
  readonly runtime: Runtime
  readonly #server: Server

  constructor(server: Omit<Server, 'clock' | 'silence' | 'uploads'>) {
    this.runtime = server.runtime
    this.#server = { ...server, clock: new ServerClock(server.runtime.clock, 1), silence: new Silence(), uploads: new Uploads() }
  }

  now(at?: ClockReading): Interval {
    return this.#server.clock.read(at)
  }

  async execute<C extends Command>(command: C, options: SendOptions = {}): Promise<ReplyTo<C>> {
    // A lease tries again by itself, and should tell its holder of an outage before it ends.
    const isRenewal = command.type === 'lock.renew' || command.type === 'once.extend'
    const call = new ServerCall(this.#server, options, isRenewal ? this.#server.requestTimeoutMs : undefined)
    const uploadMs = Math.floor(valueBytes(command) / BYTES_PER_MS)
    call.extend(uploadMs)
    if (this.#server.clock.ageMs(call.at) > MAX_CLOCK_AGE_MS) await call.query('read', NO_BODY, command.key)
    // What was sent before the time was known may be older than any tombstone.
    let doubtedSinceMs = options.firstSentAtMs === Number.POSITIVE_INFINITY ? 0 : options.firstSentAtMs
    for (let key: Failure['key']; ;) {
      const { latest } = this.now(call.at)
      const firstSentAtMs = doubtedSinceMs ?? latest
      const deadlineMs = Math.ceil(latest + Math.max(0, call.remainingMs))
      const request = encodeRequest({ command, resent: call.resent, firstSentAtMs, deadlineMs })
      if (request.length > MAX_REQUEST_BYTES) await call.pauseAfter({ outcome: 'too-large' })
      const answer = await call.ask('execute', request, this.#server.requestTimeoutMs + uploadMs)
      const reply = answer.outcome === 'done' ? decodeReply(answer.body) : undefined
      if (reply && !('refused' in reply)) return reply as ReplyTo<C>
      if (answer.outcome === 'unknown' || (answer.outcome === 'unanswered' && answer.wasSent)) {
        call.resent = true
        doubtedSinceMs = firstSentAtMs
        // The cluster's time stands still while its server does. So the copy may seem to be younger than its own release.
        options.onCopy?.()
      }
      const failure = reply ? { outcome: reply.refused, retryAfterMs: reply.retryAfterMs } : (answer as Failure)
      if ((reply && reply.refused !== 'expired') || answer.outcome === 'disk-full' || call.hasMetTransfer) key = command.key
      await call.pauseAfter({ ...failure, key })
    }
  }

  async read(key: RecordKey, options: SendOptions = {}): Promise<AlonceRecord | undefined> {
    const body = await new ServerCall(this.#server, options).query('read', Buffer.from(key), key)
    return body.length === 0 ? undefined : decodeRecord(body)
  }

  async changed(key: RecordKey, { signal, ...waiter }: Waiting): Promise<void> {
    const told = new AbortController()
    const giveUp = this.#server.link.send('wait', jsonBody({ key, ...waiter }), ({ outcome }) => {
      if (outcome === 'done') told.abort()
    })
    const stop = (): void => told.abort()
    signal?.addEventListener('abort', stop)
    if (!signal?.aborted) await sleep(this.runtime.timer, waiter.ms, told.signal)
    signal?.removeEventListener('abort', stop)
    giveUp()
  }

  /** A page of the records, for the command line. */
  async list(request: ListRequest): Promise<Listed> {
    return JSON.parse(textOf(await new ServerCall(this.#server, {}).query('list', jsonBody(request)))) as Listed
  }

  async close(): Promise<void> {
    this.#server.link.close?.()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

function valueBytes(command: Command): number {
  if ('value' in command) return command.value.length
  return 'result' in command && 'length' in command.result.body ? command.result.body.length : 0
}
