import { LeaseEndedError, type LockSteps, type Signalling } from '../lease/ended.ts'
import { keepingAlive, type Timer } from '../runtime.ts'

interface Named {
  readonly name: string
  readonly fence: number
}

interface Surroundings {
  readonly around: readonly Signalling[]
  readonly outer: LockSteps | undefined
  readonly timer: Timer
}

/**
 * The checkpoints that the operations around a lock take under it. A function may end before they do, as `Promise.all` does at the
 * first failure. Its operation then waits for them, and so must the lock: they would go on without it.
 */
export class Steps implements LockSteps {
  readonly #lock: Named
  /** Of the operations around it. Not their handles: each turn of a job would keep all earlier ones in memory. */
  readonly #owners: readonly (string | undefined)[]
  readonly #timer: Timer
  /** Of the lock around this one. */
  #outer: LockSteps | undefined
  /** With their ids, until the lock is given back. */
  #underWay: Map<Promise<unknown>, string> | undefined = new Map()
  #hasFailed = false

  constructor({ name, fence }: Named, { around, outer, timer }: Surroundings) {
    this.#lock = { name, fence }
    this.#owners = around.filter(({ key }) => key !== undefined).map(({ owner }) => owner)
    this.#outer = outer
    this.#timer = timer
  }

  get isOpen(): boolean {
    return this.#underWay !== undefined
  }

  get isWaiting(): boolean {
    return this.isOpen && (this.#hasFailed || this.#outer?.isWaiting === true)
  }

  /** After a success none is refused: a queue may start the next job from this context. */
  admit(owner: string, within: readonly string[]): void {
    if (this.#hasFailed && this.#isOf(owner) && ![...(this.#underWay?.values() ?? [])].some((id) => within.includes(id))) {
      const { name, fence } = this.#lock
      throw new LeaseEndedError('released', { title: `The lock "${name}"`, key: name, fence })
    }
    this.#outer?.admit(owner, within)
  }

  add(owner: string, id: string, ended: Promise<unknown>): void {
    this.#outer?.add(owner, id, ended)
    if (!this.#isOf(owner)) return
    this.#underWay?.set(ended, id)
    void ended.then(() => this.#underWay?.delete(ended))
  }

  /** Comes to what the lock's function comes to, when the steps under way have ended too. */
  async after<R>(returned: Promise<R>): Promise<R> {
    const hasFailed = await returned.then(
      () => false,
      () => true,
    )
    // A function that leaves a step behind has caught a failure, as a rule.
    this.#hasFailed = hasFailed || Boolean(this.#underWay?.size)
    // A map's iterator also comes to what is added meanwhile.
    for (const ended of this.#underWay?.keys() ?? []) await keepingAlive(ended, this.#timer)
    this.#underWay = undefined
    this.#outer = undefined
    return returned
  }

  #isOf(owner: string): boolean {
    return this.#owners.includes(owner)
  }
}
