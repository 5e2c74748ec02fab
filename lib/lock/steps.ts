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
  readonly #lock: Named
  readonly #around: readonly Signalling[]
  /** Of the lock around this one. */
  #outer: LockSteps | undefined
  #underWay: Map<string, Promise<unknown>> | undefined
  #state: 'open' | 'closing' | 'over' = 'open'

  constructor(lock: Named, around: readonly Signalling[], outer: LockSteps | undefined) {
    this.#lock = lock
    this.#around = around
    this.#outer = outer
  }

  admit(key: string, within: readonly string[]): void {
    if (!this.#isOf(key)) return
    if (this.#state === 'closing' && !within.some((id) => this.#underWay?.has(id))) {
      const { name, fence } = this.#lock
      throw new LeaseEndedError('released', { title: `The lock "${name}"`, key: name, fence })
    }
    this.#outer?.admit(key, within)
  }

  add(key: string, id: string, ended: Promise<unknown>): void {
    if (!this.#isOf(key)) return
    this.#underWay ??= new Map()
    // A step that has failed may be taken again: to the end of the line with it.
    this.#underWay.delete(id)
    this.#underWay.set(id, ended)
    this.#outer?.add(key, id, ended)
  }

  /** The function has ended: no other step begins. Resolves when those under way have ended, with the steps within them. */
  close(): Promise<void> | undefined {
    this.#state = 'closing'
    return this.#underWay && settle(this.#underWay)
  }

  /** The lock is given back. A queue may start other work from its context, and that has nothing to do with it. */
  end(): void {
    this.#state = 'over'
    this.#outer = undefined
  }

  #isOf(key: string): boolean {
    return this.#state !== 'over' && this.#around.some((handle) => handle.key === key)
  }
}

/** A map's iterator also comes to what is added meanwhile. */
async function settle(steps: Map<string, Promise<unknown>>): Promise<void> {
  for (const ended of steps.values()) await ended
  // What a step has left running may not begin another.
  steps.clear()
}
