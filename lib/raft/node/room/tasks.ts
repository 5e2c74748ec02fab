/** Work on files beside the loop. It is known here until it has ended, so that a member that stops can wait for all of it. */
export class Tasks {
  readonly #failed: (error: unknown) => void
  readonly #running = new Set<Promise<unknown>>()

  constructor(failed: (error: unknown) => void) {
    this.#failed = failed
  }

  get isIdle(): boolean {
    return this.#running.size === 0
  }

  add(work: Promise<unknown>): void {
    const task = work.catch(this.#failed).finally(() => this.#running.delete(task))
    this.#running.add(task)
  }

  async idle(): Promise<void> {
    while (this.#running.size > 0) await Promise.all(this.#running)
  }
}

/** Thrown by the slices of a snapshot that is no longer wanted, which makes the log remove what it has written of it. */
export class Abandoned extends Error {}
