/** What is given up stays in the socket, and all later requests would wait behind it until they are too late as well. */
const BLOCKING_BYTES = 250_000

/** What fills the line to the server: large requests that are waited for, and requests that were given up. */
export class Uploads {
  /** The oldest first. */
  readonly #large = new Set<object>()
  /** Since the last answer. */
  #givenUpBytes = 0

  get hasLarge(): boolean {
    return this.#large.size > 0
  }

  add(call: object, bytes: number): void {
    if (bytes > BLOCKING_BYTES) this.#large.add(call)
  }

  /** Or its connection has ended. */
  answered(call: object): void {
    this.#large.delete(call)
    this.#givenUpBytes = 0
  }

  /**
   * `hasWaited`: long enough to show that the line is full.
   *
   * @returns whether to end the connection. Not for a call that has only waited behind a large one: that may be getting through.
   */
  giveUp(call: object, sentBytes: number, hasWaited: boolean): boolean {
    const [oldest = call] = this.#large
    if (this.#large.delete(call) || hasWaited) this.#givenUpBytes += sentBytes
    const isBlocked = oldest === call && this.#givenUpBytes > BLOCKING_BYTES
    if (isBlocked) this.#givenUpBytes = 0
    return isBlocked
  }
}
