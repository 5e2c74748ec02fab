import type { Payment } from './payment.ts'

/** The service that charges cards: Stripe, Adyen, or the demo's provider. */
export interface PaymentProvider {
  /**
   * Charges the account, once for each idempotency key. If the provider knows the key, it repeats its first answer. With one that
   * forgets its keys, as Stripe may after a day, give the operation a `reconcile`: a later retry would charge again.
   *
   * @throws OutcomeUnknown if there was no clear answer. The charge may have been made.
   */
  charge(payment: Payment, idempotencyKey: string | undefined): Promise<Charge>
}

/** A final answer of the provider. */
export type Charge = Charged | Refused

export interface Charged {
  readonly outcome: 'charged'
  readonly chargeId: string
}

/** The provider did not charge, and will not: the card was declined, for example. */
export interface Refused {
  readonly outcome: 'refused'
  readonly reason: string
}

/** To find out the outcome safely, send the charge again with the same idempotency key. */
export class OutcomeUnknown extends Error {
  override readonly name = 'OutcomeUnknown'
}
