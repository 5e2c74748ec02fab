import type { Defer } from '../../runtime.ts'

/** Larger ones save next to nothing more, and leave the pool's other connections idle. */
const MAX_BATCH = 32

interface Waiting<Request, Reply> {
  readonly request: Request
  resolve(reply: Reply): void
  reject(error: unknown): void
}

/**
 * Sends together what is asked in one turn of the event loop: the busier the process, the larger the batches. Nothing waits for an earlier
 * batch, which may hang. A batch has each key once, and in order: two that have keys in common can't deadlock.
 */
export class Batches<Request extends { readonly key: string }, Reply> {
  readonly #send: (requests: readonly Request[]) => Promise<readonly Reply[]>
  readonly #defer: Defer
  readonly #waiting = new Map<string, Waiting<Request, Reply>>()

  /** `send` resolves to a reply for each request, in their order. */
  constructor(send: (requests: readonly Request[]) => Promise<readonly Reply[]>, defer: Defer) {
    this.#send = send
    this.#defer = defer
  }

  add(request: Request): Promise<Reply> {
    if (this.#waiting.size === MAX_BATCH || this.#waiting.has(request.key)) void this.#flush()
    return new Promise((resolve, reject) => {
      this.#waiting.set(request.key, { request, resolve, reject })
      if (this.#waiting.size === 1) this.#defer(() => void this.#flush())
    })
  }

  async #flush(): Promise<void> {
    if (this.#waiting.size === 0) return
    const batch = [...this.#waiting.values()].sort((a, b) => (a.request.key < b.request.key ? -1 : 1))
    this.#waiting.clear()
    try {
      const replies = await this.#send(batch.map(({ request }) => request))
      for (const [at, { resolve }] of batch.entries()) resolve(replies[at] as Reply)
    } catch (error) {
      for (const { reject } of batch) reject(error)
    }
  }
}
