import { wholeNumber } from '../check.ts'
import { type Runtime, systemRuntime } from '../runtime.ts'

export interface CallOptions {
  /** For one request, in milliseconds. Default: 1000. */
  readonly requestTimeoutMs?: number | undefined
  /** For a whole command, retries included, in milliseconds. Default: 3000, or `requestTimeoutMs` if that is more. */
  readonly totalTimeoutMs?: number | undefined
  /** Clock, randomness and timers. Default: the system's. */
  readonly runtime?: Runtime | undefined
}

export type CallSettings = { readonly [name in keyof CallOptions]-?: NonNullable<CallOptions[name]> }

/** @throws AlonceError `CONFIG_INVALID` */
export function callSettings({ requestTimeoutMs, totalTimeoutMs, runtime = systemRuntime }: CallOptions): CallSettings {
  const requestMs = wholeNumber('requestTimeoutMs', requestTimeoutMs ?? 1000, [10, 60_000])
  const totalMs = wholeNumber('totalTimeoutMs', totalTimeoutMs ?? Math.max(3000, requestMs), [requestMs, 300_000])
  return { requestTimeoutMs: requestMs, totalTimeoutMs: totalMs, runtime }
}
