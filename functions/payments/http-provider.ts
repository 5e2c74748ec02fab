import type { Payment } from './payment.ts'
import { type Charge, OutcomeUnknown, type PaymentProvider } from './provider.ts'

export interface HttpProviderOptions {
  /** The provider's URL, without a path: `https://api.provider.example`. */
  readonly url: string
  /** How long to wait for an answer. Default: 5000. */
  readonly timeoutMs?: number
  /** Default: the global one. */
  readonly fetch?: typeof globalThis.fetch
  /** Hears why a charge has failed: the caller of the API gets a 503, which does not tell. Default: nobody. */
  readonly log?: (line: string) => void
}

/** A payment provider that supports the `Idempotency-Key` header, such as Stripe. */
export function httpProvider({ url, timeoutMs = 5000, fetch = globalThis.fetch, log }: HttpProviderOptions): PaymentProvider {
  // `fetch` would refuse each call, by an error that shows the URL.
  if (!URL.canParse(url) || url.includes('@'))
    throw new Error('Give the provider’s URL as https://… without a path or a password.')
  return {
    async charge(payment: Payment, idempotencyKey: string | undefined): Promise<Charge> {
      const headers: Record<string, string> = { 'content-type': 'application/json' }
      if (idempotencyKey !== undefined) headers['idempotency-key'] = idempotencyKey
      const signal = AbortSignal.timeout(timeoutMs)
      try {
        const answer = await fetch(`${url}/charges`, { method: 'POST', headers, body: JSON.stringify(payment), signal })
        return chargeOf(answer.status, (await answer.json()) as Partial<Record<string, unknown>>)
      } catch (cause) {
        log?.(`The payment provider has failed: ${reasonOf(cause)}`)
        if (cause instanceof ProviderMisused) throw cause
        throw new OutcomeUnknown('The payment provider gave no clear answer. It may have made the charge.', { cause })
      }
    },
  }
}

/** `fetch` says only "fetch failed". Where all addresses of a name fail, its cause has a code but no message. */
function reasonOf(error: unknown): string {
  const { cause } = error as { readonly cause?: NodeJS.ErrnoException }
  return cause ? `${error}: ${cause.code ?? cause.message}` : String(error)
}

/** A bug in this function, such as one key for two different charges. Retries do not help. */
class ProviderMisused extends Error {
  override readonly name = 'ProviderMisused'
}

function chargeOf(status: number, body: Partial<Record<string, unknown>>): Charge {
  const { chargeId, reason } = body
  if (status === 200 && typeof chargeId === 'string') return { outcome: 'charged', chargeId }
  if (status === 402 && typeof reason === 'string') return { outcome: 'refused', reason }
  if (status === 400 || status === 422) throw new ProviderMisused(`The payment provider answered ${status}: ${String(reason)}`)
  throw new Error(`The payment provider answered ${status}`)
}
