import type { Finding, Severity } from './backend.ts'
import { type Color, columns } from './format.ts'
import { STATUS, UsageError } from './host.ts'
import type { Session } from './session.ts'

/** Before it, `JSON.parse` can misread a member's name: nodejs/node#63785. */
const MIN_NODE = '26.12.1'
const COLORS: { readonly [severity in Severity]: Color } = { ok: 'green', note: 'dim', warning: 'yellow', error: 'red' }

export async function doctor(session: Session): Promise<number> {
  const { description, diagnose } = await session.open()
  const findings = [nodeFinding(session.host.versions.node), ...(await diagnose())]
  const count = (severity: Severity): number => findings.filter((finding) => finding.severity === severity).length
  const [errors, warnings] = [count('error'), count('warning')]
  session.print({ findings, errors, warnings }, findingsText(session, findings))
  if (!session.json) session.note(`${plural(errors, 'error')}, ${plural(warnings, 'warning')} in ${description}.`)
  if (errors > 0) return STATUS.failed
  return warnings > 0 ? STATUS.warnings : STATUS.done
}

function findingsText(session: Session, findings: readonly Finding[]): string {
  const rows = findings.flatMap(({ check, severity, found, remedy }) => [
    [{ text: severity, color: COLORS[severity] }, { text: check }, { text: found }],
    ...(remedy === undefined ? [] : [[{ text: '' }, { text: '' }, { text: `-> ${remedy}`, color: 'bold' as const }]]),
  ])
  return columns(rows, session.terminal)
}

export function nodeFinding(version: string): Finding {
  const check = 'node'
  const found = `Node ${version}`
  if (version.localeCompare(MIN_NODE, 'en', { numeric: true }) >= 0) return { check, severity: 'ok', found }
  return { check, severity: 'error', found, remedy: `Alonce needs Node ${MIN_NODE} or later.` }
}

const plural = (count: number, word: string): string => `${count} ${word}${count === 1 ? '' : 's'}`

/** `alonce table create`: the table that `doctor` expects. One of DynamoDB's has no protection against deletion. */
export async function createTable(session: Session, { print }: { readonly print?: boolean | undefined }): Promise<number> {
  const backend = await session.open()
  const { migration, description } = backend
  if (print) {
    if (migration === undefined) throw new UsageError(`There is no migration to print for ${description}.`)
    session.print({ migration }, migration)
    return STATUS.done
  }
  // So that a deployment may run this wherever ALONCE_URL leads.
  const { table, created } = (await backend.createTable?.()) ?? { table: undefined, created: false }
  const text = created ? 'was created.' : 'exists already and was not changed. Check it with: alonce doctor'
  session.print({ table, created }, table === undefined ? `${description} needs no table.\n` : `The table ${table} ${text}\n`)
  return STATUS.done
}

const PURGED_AT_ONCE = 1000

/** `alonce purge`: all that is old, not only what falls to each write. */
export async function purge(session: Session): Promise<number> {
  const backend = await session.open()
  if (!backend.purge)
    return session.nothing(`There is nothing to purge in ${backend.description}: it deletes old records by itself.`)
  let records = 0
  for (let purged = PURGED_AT_ONCE; purged >= PURGED_AT_ONCE; records += purged) purged = await backend.purge(PURGED_AT_ONCE)
  session.print({ records }, `Deleted ${plural(records, 'old record')}.\n`)
  return STATUS.done
}

export interface PowertoolsOptions {
  readonly keyPrefix: string
  readonly payloadJson?: boolean | undefined
  readonly hashFunction?: string | undefined
  readonly keyAttr?: string | undefined
  readonly sortKeyAttr?: string | undefined
  readonly staticPkValue?: string | undefined
  readonly statusAttr?: string | undefined
  readonly expiryAttr?: string | undefined
}

/**
 * `alonce powertools`: looks for the record of a request that Powertools has handled, as `powertoolsReader` does. With a wrong prefix the
 * reader finds nothing, and everything runs again: so try it before the change.
 */
export async function findPowertoolsRecord(session: Session, payload: string, options: PowertoolsOptions): Promise<number> {
  const { powertoolsKey, powertoolsReader } = await import('../integrations/powertools-reader.ts')
  const { tableName, region, endpoint } = session.tableOptions()
  const { keyPrefix, hashFunction = 'md5', keyAttr, sortKeyAttr, staticPkValue, statusAttr, expiryAttr } = options
  const value = options.payloadJson ? parsed(payload) : payload
  const clientConfig = { ...(region !== undefined && { region }), ...(endpoint !== undefined && { endpoint }) }
  const table = { tableName, keyAttr, sortKeyAttr, staticPkValue, statusAttr, expiryAttr }
  const reader = powertoolsReader({ ...table, keyPrefix, hashFunction, clientConfig, totalTimeoutMs: 15_000 })
  const id = powertoolsKey(value, { keyPrefix: keyPrefix.trim(), hashFunction })
  const found = await reader.find([value], {})
  if (!found) {
    return session.nothing(
      `Powertools' table "${tableName}" has no record "${id}" that still counts. If this request was handled lately, --key-prefix or the payload is wrong: do not change over, or it runs again.`,
    )
  }
  session.print(
    { id, status: found.status },
    `Found: ${id} is ${found.status}. The reader works with these settings, if its "payload" selects this value, and it has the old "dataAttr".\n`,
  )
  return STATUS.done
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    throw new UsageError(`${text} is not JSON. With --payload-json a text needs quotes: '"pay-1"'.`)
  }
}
