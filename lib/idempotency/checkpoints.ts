import { AsyncLocalStorage } from 'node:async_hooks'
import { checkOnce, hasRun } from '../check.ts'
import { AlonceError, InvariantError, isAlonceError } from '../errors.ts'
import { innermost, resultOf } from '../lease/ended.ts'
import type { Timing } from '../lease/timing.ts'
import type { Replies, SendOptions } from '../records/command.ts'
import type { StoredResult } from '../records/record.ts'
import { isLargeStep, NO_OUTCOME, NO_VALUE } from '../records/step-values.ts'
import { atMost, keepingAlive } from '../runtime.ts'
import { noteLateResult } from '../stores/late-results.ts'
import { type Claim, Delivery } from './claim.ts'
import { checkedName, keepOpenForStep } from './operation.ts'
import { heldRetention } from './options.ts'
import { checkSize, jsonCodec, recall, stepJsonCodec, storedValue } from './result-encoding.ts'

/** Refused duplicates cost by the record's size. */
const MAX_CHECKPOINTS = 32
/** What every store must take. */
const MAX_CHECKPOINT_BYTES = 262_144

/** The checkpoints, by owner and name, whose functions the calling code runs in. */
const surrounding = /* @__PURE__ */ new AsyncLocalStorage<readonly string[]>()
/** So many are hardly ever within each other: where a step starts the next job, they are those of earlier ones. */
const MAX_SURROUNDING = 256

/** The recovery points of one attempt: its own, and those that earlier attempts have left. */
export class Checkpoints {
  /** Under a hold: the steps whose errors are final, so that no other attempt may take them. */
  readonly failedForGood: Set<string> = new Set()
  /** Under a hold: the errors of the steps of which nobody knows what they have done. The function may throw another. */
  readonly unknown: Map<string, unknown> = new Map()
  /** A step has run in an earlier attempt, and the function has got an error in place of its value. */
  hasUnreadable = false
  /** A function has ended before its step, so its outcome does not tell of that. */
  wasLeftBehind = false
  readonly #claim: Claim
  readonly #judge: Claim['policyFor']
  /** What is stored, by earlier attempts or by this one. */
  readonly #stored: Map<string, string>
  /** What this attempt is running, or has run and could not store. */
  readonly #own = new Map<string, Promise<unknown>>()
  /** The texts of those that have run, whatever the store has said. */
  readonly #encoded = new Map<string, string>()
  /** Each resolves when its step has ended. */
  readonly #underWay = new Set<Promise<unknown>>()
  /** The steps on their first way to the store, with their sizes. */
  readonly #uploads = new Map<Promise<unknown>, number>()
  /** What the store has not taken. */
  readonly #unsent = new Map<string, string>()
  /** For those. 0 after one wait in vain: a store that refuses only them would use up the time of every step. */
  #patienceMs: number | undefined
  #catchingUp: Promise<void> | undefined
  #isSendingLate = false
  /** `closing`: only within a step may another begin. `void`: a result makes up for those that are not stored. */
  #state: 'open' | 'closing' | 'closed' | 'void' = 'open'

  constructor(claim: Claim, judge: Claim['policyFor']) {
    this.#judge = judge
    this.#claim = claim
    this.#stored = new Map(Object.entries(claim.started.checkpoints))
  }

  get size(): number {
    return this.#stored.size + this.#own.size
  }

  get isAtWork(): boolean {
    return this.#underWay.size > 0
  }

  /** Whatever becomes of the lease: a late step may still be stored. */
  async untilIdle(): Promise<void> {
    for (const step of this.#underWay) await step
  }

  /** See `Operation.checkpoint`. */
  take<T>(name: string, fn: () => T): Promise<Awaited<T>> {
    // That a step has run too late to be stored is news only for code that goes on after it. It must not end the process.
    const taken: Promise<Awaited<T>> = this.#take(name, fn, () => taken.catch(() => undefined))
    return taken
  }

  async #take<T>(name: string, fn: () => T, onRun: () => unknown): Promise<Awaited<T>> {
    checkedName(name, 'checkpoint')
    checkOnce(fn, 'checkpoint')
    const { lease, owner, over } = this.#claim
    const id = `${owner} ${name}`
    const outer = surrounding.getStore() ?? []
    const own = this.#own.get(name)
    if (own !== undefined && outer.includes(id)) throw withinItself(name)
    const value = own && (await own)
    // Made anew, as for a later attempt: what the code has done to the first value is not in it.
    const text = this.#stored.get(name) ?? (own && this.#encoded.get(name))
    if (text !== undefined) return (await this.#recall(name, text)) as Awaited<T>
    if (own !== undefined) return value as Awaited<T>
    // A step that is under way comes to its end, with those within it.
    const isWithin = outer.some((step) => step.startsWith(owner))
    if (lease.isClosed || !(this.#state === 'open' || (this.#state === 'closing' && isWithin))) throw lease.endedError()
    lease.assertHeld() // after a pause, the timer that ends the lease may not have fired yet
    // An outage may pass, but a closed store would keep none of the further steps either.
    if (this.#unsent.size > 0) this.#claim.call.plan.store.admit?.('running')?.()
    if (this.size >= MAX_CHECKPOINTS) throw tooMany()
    const underLock = innermost('locks')?.steps
    underLock?.admit(owner, outer)
    // It is known before it begins: its first line may take a step.
    const { promise: run, resolve } = Promise.withResolvers<Awaited<T>>()
    this.#own.set(name, run)
    // What has failed for certain may be tried again in this attempt.
    const ended = run.catch((error) => hasRun(error) || this.unknown.has(name) || this.#own.delete(name))
    const step: Promise<unknown> = ended.then(() => {
      this.wasLeftBehind ||= this.#state === 'closing' || underLock?.isWaiting === true
      this.#underWay.delete(step)
    })
    this.#underWay.add(step)
    underLock?.add(owner, id, Promise.race([over, ended]))
    keepOpenForStep(owner, step)
    resolve(surrounding.run([...outer.slice(-MAX_SURROUNDING), id], () => this.#run(name, fn, onRun)))
    return run
  }

  /** Lets no other step begin, but within those under way. */
  admitNoMore(): void {
    this.#state = 'closing'
  }

  /** Lets no step begin at all: the result, which is about to be stored, would not tell of it. */
  callOff(): void {
    if (this.#state !== 'closed') this.#state = 'void'
  }

  /** Sends what is unsent, and waits for nothing: the caller's open transaction locks the record, and may yet be rolled back. */
  leave(): void {
    this.#state = 'closed'
    this.#sendLate()
  }

  /** Lets no other step begin, waits for those under way, and sends what is unsent. `false`: another attempt might repeat one. */
  async settle(): Promise<boolean> {
    const { timer } = this.#claim.call.plan.store.runtime
    this.admitNoMore()
    // A set's iterator also comes to the steps that begin within these meanwhile.
    for (const step of this.#underWay) await keepingAlive(Promise.race([this.#claim.over, step]), timer)
    this.#state = 'closed'
    await this.#sendUnsent()
    return this.#unsent.size === 0 && (this.#own.size === 0 || this.#claim.lease.end === undefined)
  }

  /** Sends what an outage has missed: another attempt would take these steps again, and might decide otherwise. @throws AlonceError */
  async catchUp(patienceMs?: number): Promise<void> {
    for (const sent of await this.#sendUnsent(patienceMs)) if ('reason' in sent && !isUnstorable(sent.reason)) throw sent.reason
  }

  /** Steps that end together would else each send them all. */
  #catchUpTogether(): Promise<void> {
    this.#catchingUp ??= this.catchUp(this.#patienceMs ?? this.#sparedMs())
      .catch(() => {
        this.#patienceMs = 0
      })
      .finally(() => {
        this.#catchingUp = undefined
      })
    return this.#catchingUp
  }

  /** Each by itself: the store may keep refusing one of them. */
  #sendUnsent(patienceMs?: number): Promise<PromiseSettledResult<string>[]> {
    return Promise.allSettled(
      [...this.#unsent].map(([name, text]) => this.#send(name, text, { ...this.#claim.startTiming(), patienceMs })),
    )
  }

  /** What earlier attempts have left, as values. */
  async left(): Promise<{ readonly [name: string]: unknown }> {
    const entries = [...this.#stored].map(async ([name, text]) => [
      name,
      text === NO_VALUE ? undefined : await this.#decode(name, text),
    ])
    return Object.fromEntries(await Promise.all(entries))
  }

  async #run<T>(name: string, fn: () => T, onRun: () => unknown): Promise<Awaited<T>> {
    const value = await resultOf(fn).catch(async (error) => {
      if (this.#claim.call.plan.hold) {
        const policy = this.#judge(error)
        if (policy === 'hold') this.unknown.set(name, error)
        if (policy === 'store') this.failedForGood.add(name)
      } else if (hasRun(error)) await this.#saveInstead(name, NO_OUTCOME)
      throw error
    })
    onRun()
    this.failedForGood.delete(name)
    const kept = await this.#save(name, value)
    // The store answers again. An event has told of them, and the next step tries once more.
    if (!this.#unsent.has(name) && this.#unsent.size > 0) await this.#catchUpTogether()
    this.#claim.lease.look()
    return kept === undefined ? value : ((await this.#decode(name, kept)) as Awaited<T>)
  }

  /**
   * The text that was there before, if it was another one. `fn` has run, so a value that can't be kept is reported by an
   * event, and is no reason to fail and run it again.
   */
  async #save(name: string, value: unknown): Promise<string | undefined> {
    const { call, lease } = this.#claim
    const { plan } = call
    let timing: Timing | undefined
    try {
      const result = await storedValue(value, plan.codec === jsonCodec ? stepJsonCodec : plan.codec, Number.POSITIVE_INFINITY)
      const text = textOf(result)
      this.#encoded.set(name, text)
      checkSize(result.body as Uint8Array, MAX_CHECKPOINT_BYTES)
      const waitsUntilMs = plan.store.runtime.clock.monotonic() + this.#sparedMs()
      while (this.#mustWait(text, waitsUntilMs)) await Promise.race(this.#uploads.keys())
      timing = this.#startSparing()
      const stored = await this.#upload(name, text, timing)
      this.#report('checkpointed', timing)
      this.#stored.set(name, stored)
      this.#own.delete(name)
      return stored === text ? undefined : stored
    } catch (error) {
      const failure = isUnstorable(error) ? await this.#saveInstead(name, NO_VALUE) : { error }
      if (failure && (error instanceof InvariantError || lease.end)) throw failure.error
      this.#sendOn(name)
      this.#report('checkpoint-failed', timing ?? this.#claim.startTiming(), error)
      return undefined
    }
  }

  /** Large steps that went together would share the line, and time each other out. In an outage nobody gains by waiting. */
  #mustWait(text: string, untilMs: number): boolean {
    if (!isLargeStep(text) || this.#claim.call.plan.store.runtime.clock.monotonic() >= untilMs) return false
    const sum = [...this.#uploads.values()].reduce((a, b) => a + b, text.length)
    return this.#uploads.size > 0 && sum > MAX_CHECKPOINT_BYTES && this.#unsent.size === 0
  }

  #upload(name: string, text: string, timing: Timing): Promise<string> {
    const stored = this.#send(name, text, { ...timing, isSentOn: isLargeStep(text) })
    const ended: Promise<unknown> = Promise.allSettled([stored]).then(() => this.#uploads.delete(ended))
    this.#uploads.set(ended, text.length)
    return stored
  }

  /** While the next step runs, which may never end. Nobody waits for it, and its answer is no news: the completion may have overtaken it. */
  #sendOn(name: string): void {
    const { lease } = this.#claim
    const text = this.#unsent.get(name)
    if (text === undefined) return
    const send = (options: SendOptions): Promise<unknown> =>
      lease.end || !this.#unsent.has(name) ? Promise.resolve() : this.#execute(name, text, options)
    const delivery = new Delivery(this.#claim, this.#claim.startTiming(), send)
    void (isLargeStep(text) ? delivery.forAWhile() : delivery.whileAwaited()).catch(() => undefined)
  }

  #execute(name: string, value: string, options: SendOptions): Promise<Replies['once.checkpoint']> {
    const { call, owner, started } = this.#claim
    const { plan, key } = call
    // A record that is held, or was once forgotten, outlives its retention.
    const retainMs = plan.hold || started.epoch ? heldRetention(plan) : plan.retainMs
    return plan.store.execute({ type: 'once.checkpoint', key, owner, name, value, retainMs }, options).catch((error) => {
      // After an outage, other steps may have taken its room.
      if (!isUnstorable(error) || !this.#unsent.has(name) || value === NO_VALUE || plan.onUnstorable !== 'hold') throw error
      return this.#execute(name, NO_VALUE, options)
    })
  }

  /** After an attempt that has failed or was stopped: no result will make up for them. A shutdown waits as for a late result. */
  #sendLate(): void {
    const { call, lease, isOnLambda } = this.#claim
    const { store } = call.plan
    if (this.#isSendingLate || this.#unsent.size === 0 || !(this.#state === 'closed' || lease.hasEndedEarly)) return
    const sent = this.#sendInOrder()
    if (!isOnLambda)
      noteLateResult(store, atMost(store.runtime.timer, lease.recordLeftMs(this.#claim.startTiming().startedAt), sent))
  }

  /** So that none of these is stored before one that it rests on. Never throws. */
  async #sendInOrder(): Promise<void> {
    this.#isSendingLate = true
    for (const [name, text] of this.#unsent) {
      const timing = { ...this.#claim.startTiming(), patienceMs: 0 }
      const delivery = new Delivery(this.#claim, timing, (options) => this.#execute(name, text, options))
      const bytes = [...this.#unsent.values()].join('').length
      // Large ones would fill the line, and results would miss their leases: they get one try, and then their own queue.
      const sent = isLargeStep(text) ? delivery.whileAwaited() : delivery.whileOurs()
      const reply = await sent.catch(() => delivery.afterLease('step', bytes))
      if (!reply || reply.outcome === 'lost' || reply.outcome === 'uncertain') break
      this.#unsent.delete(name)
    }
    this.#isSendingLate = false
  }

  /** For a wait. The steps that follow need time too: an attempt that runs out of it is repeated, with all that is not stored. */
  #sparedMs(): number {
    return this.#claim.lease.usableMs() / 4
  }

  #startSparing(): Timing {
    return { ...this.#claim.startTiming(), patienceMs: this.#sparedMs() }
  }

  /** Resolves to why the store has not taken it, or would not. `settle` sends it again. */
  async #saveInstead(name: string, note: string): Promise<{ readonly error: unknown } | undefined> {
    const { call, lease } = this.#claim
    try {
      if (call.plan.onUnstorable === 'hold') await this.#send(name, note, this.#startSparing())
      return lease.end === 'lost' || lease.end === 'uncertain' ? { error: lease.endedError() } : undefined
    } catch (error) {
      return { error }
    }
  }

  /** Resolves to the text that the record has now. `isSentOn`: this is not its last chance, so it may wait for a turn. */
  async #send(name: string, text: string, timing: Timing & { readonly isSentOn?: boolean }): Promise<string> {
    const { lease } = this.#claim
    const delivery = new Delivery(this.#claim, timing, (options) => this.#execute(name, text, options))
    const reply = await delivery.whileAwaited(timing.isSentOn).catch((error) => {
      this.#unsent.set(name, text)
      void this.#claim.over.then(() => this.#sendLate())
      throw error
    })
    this.#unsent.delete(name)
    // A refusal that comes after the attempt's end is no news.
    if (reply.outcome === 'lost' || reply.outcome === 'uncertain')
      throw lease.isClosed ? lease.endedError() : lease.lose(reply.outcome)
    return reply.outcome === 'exists' ? reply.value : text
  }

  #recall(name: string, text: string): Promise<unknown> {
    return this.#decode(name, text).catch((error) => {
      this.hasUnreadable = true
      throw error
    })
  }

  async #decode(name: string, text: string): Promise<unknown> {
    const { plan, key } = this.#claim.call
    if (text === NO_OUTCOME) throw noOutcome(key)
    const recalled = await recall(storedOf(text), plan.codec, key).catch((cause: unknown) => {
      const message = `The step "${name}" has run, but its value could not be stored, or needs another codec. It will not run again.`
      throw new AlonceError('RECORD_UNREADABLE', message, { key, cause })
    })
    return recalled.kind === 'replay' ? recalled.value : undefined
  }

  #report(event: 'checkpointed' | 'checkpoint-failed', timing: Timing, error?: unknown): void {
    this.#claim.report(event, { code: isAlonceError(error) ? error.code : undefined, ...timing.elapsed() })
  }
}

const isUnstorable = (error: unknown): boolean => isAlonceError(error) && error.code.startsWith('RESULT_')

/** JSON as it is, for people who read the record; all other codecs in base64. */
function textOf({ codec, body }: StoredResult): string {
  const bytes = Buffer.from(body as Uint8Array)
  return `${codec}:${bytes.toString(codec === jsonCodec.id ? 'utf8' : 'base64')}`
}

function storedOf(text: string): StoredResult {
  const at = text.indexOf(':')
  const codec = text.slice(0, Math.max(0, at))
  return { form: 'value', codec, body: Buffer.from(text.slice(at + 1), codec === jsonCodec.id ? 'utf8' : 'base64') }
}

const tooMany = (): AlonceError =>
  new AlonceError(
    'CONFIG_INVALID',
    `An operation may have at most ${MAX_CHECKPOINTS} checkpoints. Keep them, and make operations of the rest, under downstream keys, with a retainMs for all retries.`,
    {
      option: 'checkpoint',
    },
  )

const noOutcome = (key: string): AlonceError =>
  new AlonceError(
    'CONFIG_INVALID',
    'The step was refused for what it returned, and may have had its effect. Find out, then leave it out or give it a new name.',
    { key },
  )

const withinItself = (name: string): AlonceError =>
  new AlonceError(
    'HELD_BY_CALLER',
    `The checkpoint "${name}" is taken within itself, and would wait for itself. Give the inner one another name.`,
  )
