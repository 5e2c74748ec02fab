import { verify } from '../../test/simulation/violation.ts'
import { type Hold, problems } from '../../test/support/history.ts'

/** Holds are told when they end, so those that overlap are told close together. */
const RECENT_HOLDS = 24

/** What the clients believe, by this process's clock. It relies on nothing that the members say of themselves. */
export class Beliefs {
  holds = 0
  readonly #recent = new Map<string, readonly Hold[]>()
  readonly #receipts = new Map<string, string>()

  get payments(): number {
    return this.#receipts.size
  }

  held(hold: Omit<Hold, 'what'>): void {
    // The grant came too late to be believed.
    if (hold.believedUntil <= hold.grantedAt) return
    const recent = [...(this.#recent.get(hold.key) ?? []).slice(-RECENT_HOLDS), { what: 'hold' as const, ...hold }]
    this.#recent.set(hold.key, recent)
    this.holds++
    const found = problems(recent)
    verify(found.length === 0, () => `${found.join('. ')}: ${hold.key}`)
  }

  paid(key: string, receipt: string): void {
    const first = this.#receipts.get(key) ?? receipt
    this.#receipts.set(key, first)
    verify(receipt === first, () => `V4: payment ${key} has the receipts ${first} and ${receipt}`)
  }
}
