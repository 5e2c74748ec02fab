import { onceKey } from '../idempotency/key.ts'
import { escapePart, type KeyPart, lockKey, lockName } from '../records/key.ts'
import type { RecordKey } from '../records/record.ts'
import { UsageError } from './host.ts'

/** The arguments of a command that name a record. */
export interface KeyArguments {
  /** A lock's name, with or without `lock/`; `once/<operation>/<hash>`; or with a `key`, an operation's name. */
  readonly record: string
  /** The operation's key. */
  readonly key?: string | undefined
  readonly scope?: string | undefined
  /** Whether key and scope are JSON. Otherwise they are text. */
  readonly asJson: boolean
}

const HASH = /^once\/[^/]+\/[\w-]{43}$/

export function recordKeyOf({ record, key, scope, asJson }: KeyArguments): RecordKey {
  refusePassword(record)
  if (key !== undefined)
    return onceKey(record, { key: part(key, asJson), ...(scope !== undefined && { scope: part(scope, asJson) }) })
  if (scope !== undefined) throw new UsageError('--scope belongs to an operation’s name and its key. Give both, or leave it out.')
  return HASH.test(record) ? (record as RecordKey) : lockKeyOf(lockNameOf(record))
}

/** Every command takes a lock's name with or without `lock/`. */
export function lockNameOf(name: string): string {
  refusePassword(name)
  if (!name.startsWith('once/')) return name.replace(/^lock\//, '')
  throw new UsageError(
    `"${name}" is not a lock. Name an operation by its name and its key, or as "alonce ls" shows it. For a lock of this name, write lock/${name}.`,
  )
}

/** What the records' keys begin with, for `alonce ls`. */
export function prefixOf(name: string): string {
  refusePassword(name)
  return name.startsWith('once/') ? normalized(name) : `lock/${normalized(name.replace(/^lock\//, ''))}`
}

/** Names are shown, and stored. */
function refusePassword(name: string): void {
  if (/:\/\/[^/]*:[^/]*@|\b(postgres(ql)?|rediss?):\/\/.*(:.*@|password=)|\b(rafts?|rediss?):\/\/.*@/i.test(name))
    throw new UsageError('A URL with a password stands in the place of a name. Put --store in front of it.')
}

/** 7 and "7" are different keys, so the user must say whether it is JSON. */
function part(text: string, asJson: boolean): KeyPart {
  if (!asJson) return text
  try {
    return JSON.parse(text) as KeyPart
  } catch {
    throw new UsageError(`${text} is not JSON. With --key-json a text needs quotes: '"pay-1"'.`)
  }
}

/** The key of the lock with this readable name. */
export function lockKeyOf(name: string): RecordKey {
  const parts = lockParts(name)
  // A structured part can't be parsed from the name. But the record's key consists only of the name.
  return parts ? lockKey(parts) : (`lock/${name}` as RecordKey)
}

/** Parses a readable name to the key parts that `acquireLock` needs. @returns `undefined` if a part is structured */
export function lockParts(name: string): readonly KeyPart[] | undefined {
  const parts = name.split('/').map(lockPart)
  if (parts.includes(undefined)) return undefined
  return lockName(parts) === normalized(name) ? parts : undefined
}

/** `=7` is a number, `=true` is a boolean, and anything else is a text. */
function lockPart(text: string): KeyPart {
  if (!text.startsWith('=')) return decoded(text)
  const value = decoded(text.slice(1))
  if (value === 'true' || value === 'false') return value === 'true'
  if (/^-?\d+n$/.test(value)) return BigInt(value.slice(0, -1))
  const number = Number(value)
  return value !== '' && Number.isFinite(number) && String(number) === value ? number : undefined
}

/** Users may type `my job` instead of `my%20job`. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw new UsageError(`"${text}" has a "%" that is not part of a percent-encoding. Write it as %25.`)
  }
}

const normalized = (name: string): string =>
  name
    .split('/')
    .map((text) => (text.startsWith('=') ? `=${escapePart(decoded(text.slice(1)))}` : escapePart(decoded(text))))
    .join('/')
