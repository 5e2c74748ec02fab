import type { ClockReading } from '../../records/time.ts'
import { KeyRefusals, NEW_KEY_MS } from './key-refusals.ts'

/** How often the source is asked beside the requests. The SDK caches, and knows when a new key is due. */
const ASK_EVERY_MS = 1000
const MAX_KEPT_MS = 150_000
/** An answer that takes longer is taken for lost. The SDK would wait for ever. */
const PATIENCE_MS = 5000
const MAX_PATIENCE_MS = 80_000
/** Requests that begin so soon after a key was seen to end wait for the next. Later ones try it: our clock may be wrong. */
const ENDED_MS = 500

export interface Key {
  readonly accessKeyId: string
  readonly secretAccessKey: string
  readonly sessionToken?: string
  readonly expiration?: Date
}

/** The option tells a provider of the user's to drop what it has cached. */
export type Source = (options: { readonly forceRefresh: boolean }) => Promise<Key>

interface Question {
  readonly isAnew: boolean
  /** Rejects with the source's error. */
  readonly answered: Promise<void>
  readonly ended: Promise<void>
}

const textOf = (key: Key | undefined): string => `${key?.accessKeyId} ${key?.secretAccessKey} ${key?.sessionToken}`

/** The SDK has one name for a source that is not set up, and one that is away. This one has given a key before. */
const asOutage = (cause: Error | undefined): unknown =>
  cause?.name === 'CredentialsProviderError'
    ? new Error('The credentials have ended, and their source gives no new ones.', { cause })
    : cause

/** In a key's last five minutes the SDK caches nothing, and a source such as Vault would make one each second, which AWS does not know yet. */
function keptMs({ expiration }: Key, wallMs: number): number {
  const lifeMs = Number(expiration ?? Number.NaN) - wallMs
  return lifeMs <= 0 ? NEW_KEY_MS : Math.min(lifeMs / 2 || 0, MAX_KEPT_MS)
}

/** With an end in the past, so that the SDK asks us again. A spread alone would miss getters and hidden members. */
export function forOneRequest(key: Key | undefined): Key {
  const { accessKeyId, secretAccessKey, sessionToken } = Object(key)
  return { ...key, accessKeyId, secretAccessKey, sessionToken, expiration: new Date(0) }
}

/** The key that requests are signed with. It is kept until there is another, so an outage of its source is none of the store. */
export class Credentials {
  key: Key | undefined
  readonly refusals: KeyRefusals = new KeyRefusals()
  readonly #newSource: () => Source
  /** The one that has given the key. */
  #source: Source | undefined
  #question: Question | undefined
  #askedAtMs = Number.NEGATIVE_INFINITY
  #keptUntilMs = Number.NEGATIVE_INFINITY
  /** The first answer may wait for a person. */
  #patienceMs = Number.POSITIVE_INFINITY
  #endedKey: Key | undefined
  #lastWallMs = 0
  #waitsUntilMs = Number.NEGATIVE_INFINITY

  constructor(newSource: () => Source) {
    this.#newSource = newSource
  }

  /** Before each request: what it must wait for. That rejects only if there is no key at all. */
  prepare({ monotonic: nowMs, wall }: ClockReading): Promise<void> | undefined {
    const endMs = Number(this.key?.expiration)
    if (this.#lastWallMs < endMs && endMs <= wall) {
      this.#waitsUntilMs = nowMs + ENDED_MS
      this.#keptUntilMs = nowMs
      this.#noteEnd()
    }
    this.#lastWallMs = wall
    const mustWait = !this.key || nowMs < this.#waitsUntilMs
    this.#repeatLost(nowMs)
    const isDue = nowMs >= Math.max(this.#askedAtMs + ASK_EVERY_MS, this.#keptUntilMs)
    if (!this.#question && (mustWait || isDue)) this.#ask(nowMs, false)
    if (!this.key) return this.#question?.answered
    return mustWait ? this.#question?.ended : undefined
  }

  /** After a request with this key has failed. If the key is at fault: when the source has answered, or why it has not. */
  afterFailure(error: unknown, sent: ClockReading): Promise<void> | undefined {
    const { mustFetch, awaitsKey } = this.refusals.judge(error, sent)
    if (mustFetch) {
      this.#noteEnd()
      if (this.#question?.isAnew) this.#repeatLost(sent.monotonic)
      else this.#ask(sent.monotonic, true)
    }
    return awaitsKey ? Promise.resolve(this.#question?.answered) : undefined
  }

  /** A silence has cost nothing up to now, and may be over. */
  #noteEnd(): void {
    if (this.#endedKey !== this.key) this.#patienceMs = PATIENCE_MS
    this.#endedKey = this.key
  }

  /** With more patience each time: the source may only be slow. */
  #repeatLost(nowMs: number): void {
    if (!this.#question || nowMs - this.#askedAtMs <= this.#patienceMs) return
    this.#patienceMs = Math.min(4 * this.#patienceMs, MAX_PATIENCE_MS)
    this.#ask(nowMs, true)
  }

  /** `isAnew`: after a failure, the SDK's providers keep a dead key for minutes, and its chain keeps the source that stood in. */
  #ask(nowMs: number, isAnew: boolean): void {
    const [former, source] = [this.key, (!isAnew && this.#source) || this.#newSource()]
    const take = (found: Key | undefined): void => {
      // Another question has brought a new key meanwhile.
      if (this.key !== former) return
      const isNew = found && textOf(found) !== textOf(former)
      if (isAnew && (!found || found.accessKeyId === former?.accessKeyId)) this.refusals.gotNoNewKey(nowMs)
      if (!isNew && this.#question?.answered !== answered) return
      if (found) this.#source = source
      if (isNew) {
        this.key = found
        this.#keptUntilMs = nowMs + keptMs(found, this.#lastWallMs)
      }
      this.#question = undefined
      this.#patienceMs = PATIENCE_MS
      this.#waitsUntilMs = Number.NEGATIVE_INFINITY
    }
    const answered = source({ forceRefresh: isAnew }).then(
      (found) => take(found?.secretAccessKey === undefined ? undefined : found),
      (error) => {
        take(undefined)
        if (this.key === former) throw former ? asOutage(error) : error
      },
    )
    this.#question = { isAnew, answered, ended: answered.catch(() => undefined) }
    this.#askedAtMs = nowMs
  }
}
