/**
 * - `LOG_DAMAGED`: durable bytes are not those that were written. The disk was not changed.
 * - `LOG_FOREIGN`: the files belong to another cluster or member, or another version wrote them.
 * - `LOG_MISSING`: the disk is empty, though this member has run before.
 * - `LOG_IN_USE`: another member is running on this folder.
 * - `LOG_FULL`: there is a `shortage`. Nothing of the batch counts. The log can be read, and written again when it is over.
 * - `LOG_FAILED`: the disk failed, and its content is unknown. A new process has to read everything again.
 */
export type LogFailureCode = 'LOG_DAMAGED' | 'LOG_FOREIGN' | 'LOG_MISSING' | 'LOG_IN_USE' | 'LOG_FULL' | 'LOG_FAILED'

/** What is lacking for now: room on the disk, or file descriptors. */
export type Shortage = 'room' | 'open-files'

/** Everything that the log throws on purpose; check `code`. */
export class LogFailure extends Error {
  override readonly name = 'LogFailure'
  readonly code: LogFailureCode
  readonly refusal: Refusal | undefined
  readonly shortage: Shortage | undefined

  constructor(code: LogFailureCode, message: string, details: { cause?: unknown; refusal?: Refusal; shortage?: Shortage } = {}) {
    super(message, 'cause' in details ? { cause: details.cause } : undefined)
    this.code = code
    this.refusal = details.refusal
    this.shortage = details.shortage
  }
}

export const isLogFailure = (error: unknown, code?: LogFailureCode): error is LogFailure =>
  error instanceof LogFailure && (code === undefined || error.code === code)

/** For `catch`, where the work is done again later anyway. */
export function ignoreShortage(error: unknown): void {
  if (!isLogFailure(error, 'LOG_FULL')) throw error
}

/** Why a log is not opened. A value, for a caller that can repair it (see `recover`). */
export interface Refusal {
  readonly code: 'LOG_DAMAGED' | 'LOG_FOREIGN' | 'LOG_MISSING'
  readonly finding?: Finding | undefined
  /** `peers`: the other members have everything. This one must come back under a new id, since its votes may be lost. */
  readonly repair: 'peers' | 'none'
  /** What the operator can do. */
  readonly remedy: string
}

/** What was found in a file, and at which offset. */
export interface Finding {
  readonly file: string
  readonly offset: number
  readonly what: string
}

export const isRefusal = (value: object): value is Refusal => 'remedy' in value

export function refused(refusal: Refusal): LogFailure {
  const { finding } = refusal
  const where = finding ? `${finding.file}, offset ${finding.offset}: ${finding.what}. ` : ''
  return new LogFailure(refusal.code, `${where}${refusal.remedy}`, { refusal })
}

const REJOIN =
  'Nothing was changed. Do not delete single files: remove this member from the cluster, empty its directory, and add it again ' +
  'under a new member id. The other members then send it everything. (Restore a cluster of one from its backup.)'

export const damaged = (file: string, offset: number, what: string): Refusal => ({
  code: 'LOG_DAMAGED',
  finding: { file, offset, what },
  repair: 'peers',
  remedy: REJOIN,
})

export const foreign = (finding: Finding, remedy: string): Refusal => ({ code: 'LOG_FOREIGN', finding, repair: 'none', remedy })

export const missing: Refusal = {
  code: 'LOG_MISSING',
  repair: 'peers',
  remedy:
    'The directory contains no log. If this member id was never used, start the member as a new one. Otherwise mount the right ' +
    'disk, or remove the member from the cluster and add it again under a new member id: under the old one it would forget its votes.',
}

/** The caller broke a rule of the log: a bug, not an outcome. */
export function assertUsage(holds: boolean, message: () => string): asserts holds {
  if (!holds) throw new Error(`The log was used wrongly, please report it: ${message()}`)
}
