import type { Runtime } from '../../../lib/runtime.ts'
import type { Rows } from '../../../lib/stores/rows/rows.ts'

/** All that a client gets from outside. */
export interface Ports {
  readonly members: readonly Rows[]
  readonly runtime: Runtime
}

/**
 * Clients in the very same state, as copies of one memory snapshot are. Until they part, they are one to the world: each request is
 * sent once, and all get the same answers, times and random numbers.
 */
export class Copies {
  readonly all: readonly Rows[]
  #areApart = false
  /** What each port has answered so far. */
  readonly #answers = new Map<string, unknown[]>()

  constructor(count: number, ports: Ports, open: (ports: Ports) => Rows) {
    this.all = Array.from({ length: count }, () => open(this.#inStep(ports)))
  }

  /** Asks all of them. Only until they part. */
  readonly together: Rows = {
    name: 'copies',
    load: (key) => Promise.race(this.all.map((rows) => rows.load(key))),
    swap: (...swap) => Promise.race(this.all.map((rows) => rows.swap(...swap))),
  }

  part(): void {
    this.#areApart = true
  }

  #inStep({ members, runtime: { clock, random, timer } }: Ports): Ports {
    const due = this.#shared('timer', (ms: number) => new Promise<void>((resolve) => void timer.after(ms, resolve)))
    const after = (ms: number, action: () => void): (() => void) => {
      let isOn = true
      void due(ms).then(() => isOn && action())
      return () => {
        isOn = false
      }
    }
    return {
      members: members.map(({ name, load, swap }) => ({
        name,
        load: this.#shared(`${name} load`, load),
        swap: this.#shared(`${name} swap`, swap),
      })),
      runtime: {
        clock: { wall: this.#shared('wall', clock.wall), monotonic: this.#shared('monotonic', clock.monotonic) },
        random: { id: this.#shared('id', random.id), fraction: this.#shared('fraction', random.fraction) },
        timer: { after },
      },
    }
  }

  /** The copy that comes first calls the port, and the others get its answer. */
  #shared<A extends unknown[], R>(port: string, call: (...args: A) => R): (...args: A) => R {
    const answers = this.#answers.get(port) ?? []
    this.#answers.set(port, answers)
    let calls = 0
    return (...args) => {
      if (this.#areApart) return call(...args)
      if (calls === answers.length) answers.push(call(...args))
      return answers[calls++] as R
    }
  }
}
