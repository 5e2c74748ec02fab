import type { Clock } from '../../runtime.ts'
import { type Rows, unanswered } from '../rows/rows.ts'

interface Sent {
  readonly atMs: number
}

/** What one member has been sent and has not answered. Times are those of the monotonic clock, in milliseconds. */
class Unanswered {
  /** In the order of sending. Without those that a later one has overtaken: they are in nobody's way. */
  readonly #sent = new Set<Sent>()
  lastSentAtMs = Number.NEGATIVE_INFINITY
  /** The last request that has ended. */
  hasFailed = false
  /** The last one that was answered. */
  tookMs = 0

  get sinceMs(): number {
    const [oldest] = this.#sent
    return oldest?.atMs ?? Number.POSITIVE_INFINITY
  }

  async send<A>(request: () => Promise<A>, clock: Clock): Promise<A> {
    const atMs = clock.monotonic()
    const sent = { atMs }
    this.#sent.add(sent)
    this.lastSentAtMs = atMs
    try {
      const answer = await request()
      this.hasFailed = false
      this.tookMs = clock.monotonic() - atMs
      for (const earlier of this.#sent) {
        if (earlier.atMs >= atMs) break
        this.#sent.delete(earlier)
      }
      return answer
    } catch (error) {
      this.hasFailed = true
      throw error
    } finally {
      this.#sent.delete(sent)
    }
  }
}

export interface Spared {
  readonly members: readonly Rows[]
  /** How long the slowest member has lately taken, of those that answer in time. */
  slowestMs(): number
}

/**
 * The others hide a member that is slower than the load. Its client's queue would grow for ever, and when another member fails, renewals
 * and results would stand behind it. So one that is two time-outs behind is spared while a majority does without it. One request in
 * each time-out still goes to it: a client may never settle what it has lost.
 */
export function sparingLaggards(members: readonly Rows[], timeoutMs: number, clock: Clock): Spared {
  const all = members.map((member) => ({ member, open: new Unanswered() }))
  const spared = all.map(({ member, open }): Rows => {
    const ask = <A>(request: () => Promise<A>): Promise<A> => {
      const nowMs = clock.monotonic()
      const lags = ({ sinceMs }: Unanswered): boolean => nowMs - sinceMs > 2 * timeoutMs
      const isNeeded = (): boolean => all.filter((one) => !one.open.hasFailed && !lags(one.open)).length <= all.length / 2
      const isSpared = lags(open) && nowMs - open.lastSentAtMs < timeoutMs && !isNeeded()
      if (!isSpared) return open.send(request, clock)
      return Promise.reject(unanswered(member.name, new Error('It has yet to answer earlier requests'), false))
    }
    return { ...member, load: (key) => ask(() => member.load(key)), swap: (...swap) => ask(() => member.swap(...swap)) }
  })
  const isInTime = ({ hasFailed, tookMs, sinceMs }: Unanswered): boolean =>
    !hasFailed && Math.max(tookMs, clock.monotonic() - sinceMs) <= timeoutMs
  return { members: spared, slowestMs: () => Math.max(...all.map(({ open }) => (isInTime(open) ? open.tookMs : 0))) }
}
