import { AlonceError, configInvalid, isAlonceError } from '../errors.ts'

/** What an operator is told when something is wrong: what it is, and what to do. */

const codeOf = (error: unknown): string => String((error as { readonly code?: unknown } | undefined)?.code)

export function listenError(address: string, cause: unknown): AlonceError {
  const code = codeOf(cause)
  if (code !== 'EADDRINUSE') return configInvalid('listen', `is ${address}, where this process can't listen (${code}).`)
  const message = `${address} is taken. If a server runs there already, alonce status shows it. Otherwise choose another port with "listen".`
  return new AlonceError('STORE_UNAVAILABLE', message, { cause })
}

export function folderError(data: string, cause: unknown): AlonceError {
  if (isAlonceError(cause)) return cause
  const code = codeOf(cause)
  const unavailable = (message: string): AlonceError => new AlonceError('STORE_UNAVAILABLE', message, { cause })
  if (code === 'LOG_IN_USE')
    return unavailable(`Another server is running with ${data}. Stop it, or choose another folder with "data".`)
  if (code === 'LOG_FULL' || code === 'ENOSPC') return unavailable(`No room in ${data}. Make room, and start again.`)
  if (/^E[A-Z]+$/.test(code))
    return configInvalid('data', `is ${data}, which is no folder that this user can write to (${code}).`)
  const message = `${data}: ${cause instanceof Error ? cause.message : String(cause)}`
  return code === 'LOG_FAILED' ? unavailable(message) : new AlonceError('STORE_SCHEMA', message, { cause })
}

export const diskFull = (data: string, freeBytes: number, neededBytes: number): string =>
  `No room in ${data} (${Math.floor(freeBytes / 1e6)} MB free, ${Math.ceil(neededBytes / 1e6)} needed). Reads go on, writes fail. It continues by itself when there is room.`

export const paused = (ms: number): string =>
  `This process was stopped for ${Math.round(ms / 1000)} s. Nothing is lost: the cluster's time stood still with it, so leases end that much later.`

export const recovering = (ms: number): string =>
  `This cluster was restored from a backup. It grants nothing for ${Math.ceil(ms / 1000)} s more, because earlier holders may still be at work.`
