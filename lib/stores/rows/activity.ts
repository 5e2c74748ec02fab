import type { Clock } from '../../runtime.ts'

/** A line may die without a word in the middle of a row. */
const MAX_WORK_MS = 60_000

/** What shows that the database is there while requests time out: a large row fills the line, or a quorum's members answer a crowd. */
export class Activity {
  readonly #clock: Clock
  readonly #underWay = new Set<{ readonly untilMs: number }>()
  #ended = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** For `isSeenSince`. */
  get mark(): number {
    return this.#ended
  }

  note(work?: Promise<unknown>): void {
    if (work === undefined) {
      this.#ended++
      return
    }
    const noted = { untilMs: this.#clock.monotonic() + MAX_WORK_MS }
    const end = (): void => {
      if (this.#underWay.delete(noted)) this.#ended++
    }
    this.#underWay.add(noted)
    work.then(end, end)
  }

  isSeenSince(mark: number): boolean {
    for (const noted of this.#underWay) if (noted.untilMs < this.#clock.monotonic()) this.#underWay.delete(noted)
    return this.#ended > mark || this.#underWay.size > 0
  }
}
