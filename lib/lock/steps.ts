import { LeaseEndedError, type LockSteps, type Signalling } from '../lease/ended.ts'

interface Named {
  readonly name: string
  readonly fence: number
}

/**
 * The checkpoints that the operations around a lock take under it. A function may end before they do, as `Promise.all` does at the
 * first failure. Its operation then waits for them, and so must the lock: they would go on without it.
 */
export class Steps implements LockSteps {
  isOpen = true
  readonly #lock: Named
  readonly #around: readonly Signalling[]
  /** Of the lock around this one. */
  #outer: LockSteps | undefined
  /** Until the lock is given back. */
  #underWay: Map<string, Promise<unknown>> | undefined = new Map()
  #hasFailed = false

  constructor(lock: Named, around: readonly Signalling[], outer: LockSteps | undefined) {
    this.#lock = lock
    this.#around = around
    this.#outer = outer
  }

  /** After a success none is refused: a queue may start the next job from this context. */
  admit(key: string, within: readonly string[]): void {
    if (!this.#isOf(key)) return
    if (this.#hasFailed && !within.some((id) => this.#underWay?.has(id))) {
      const { name, fence } = this.#lock
      throw new LeaseEndedError('released', { title: `The lock "${name}"`, key: name, fence })
    }
    this.#outer?.admit(key, within)
  }

  add(key: string, id: string, ended: Promise<unknown>): void {
    if (!this.#isOf(key)) return
    // A step that has failed may be taken again: to the end of the line with it.
    this.#underWay?.delete(id)
    this.#underWay?.set(id, ended)
    this.#outer?.add(key, id, ended)
  }

  /** Comes to what the lock's function comes to, when the steps under way have ended too. */
  async after<R>(returned: Promise<R>): Promise<R> {
    await returned.catch(() => {
      this.#hasFailed = true
    })
    this.isOpen = false
    // A map's iterator also comes to what is added meanwhile.
    for (const ended of this.#underWay?.values() ?? []) await ended
    this.#underWay = undefined
    this.#outer = undefined
    return returned
  }

  #isOf(key: string): boolean {
    return this.#around.some((handle) => handle.key === key)
  }
}
