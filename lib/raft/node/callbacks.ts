import type { NodeObserver } from './ports.ts'

/** Calls to the outside. What they throw is no fault of this member's, and must not break off its turn. */
export class Callbacks {
  /** The given one, but none of its methods throws. */
  readonly observer: NodeObserver
  readonly #given: NodeObserver

  constructor(given: NodeObserver = {}) {
    this.#given = given
    const get = (_: NodeObserver, name: keyof NodeObserver): unknown => {
      const method: ((...values: never[]) => void) | undefined = given[name]
      return method && this.safe(method.bind(given))
    }
    this.observer = new Proxy({}, { get })
  }

  safe<Values extends unknown[]>(callback: (...values: Values) => void): (...values: Values) => void {
    return (...values) => {
      try {
        callback(...values)
      } catch (error) {
        this.#report(error)
      }
    }
  }

  #report(error: unknown): void {
    try {
      this.#given.callbackFailed?.(error)
    } catch {
      // There is nobody left to tell.
    }
  }
}
