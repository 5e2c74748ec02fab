import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { verify } from '../../test/simulation/violation.ts'
import { PATIENCE_MS } from '../../test/support/patience.ts'

/** What all parts of a run share: its folder, its clock, and its end at the first anomaly. */
export class Run {
  readonly folder: string
  readonly seed: number
  readonly #beganAt = performance.now()
  readonly #end = Promise.withResolvers<unknown>()
  /** With the anomaly, if there was one. */
  readonly ended = this.#end.promise
  isOver = false

  constructor(folder: string, seed: number) {
    this.folder = folder
    this.seed = seed
  }

  /** Milliseconds. */
  get now(): number {
    return performance.now() - this.#beganAt
  }

  end(anomaly?: unknown): void {
    this.isOver = true
    this.#end.resolve(anomaly)
  }

  log(text: string): void {
    if (!this.isOver) appendFileSync(join(this.folder, 'log.txt'), `${(this.now / 1000).toFixed(3)} ${text}\n`)
  }

  async pause(ms: number): Promise<void> {
    await sleep(ms)
    verify(!this.isOver, () => 'The run is over')
  }

  /** Waits for what must happen. A slow machine is no anomaly. */
  async until<T>(what: string, look: () => T | Promise<T>, everyMs = 20): Promise<Exclude<T, false | undefined>> {
    const deadline = this.now + PATIENCE_MS
    for (;;) {
      const found = await look()
      if (found) return found as Exclude<T, false | undefined>
      verify(this.now < deadline, () => `Stuck: waited ${PATIENCE_MS / 1000} s for ${what}`)
      await this.pause(everyMs)
    }
  }
}
