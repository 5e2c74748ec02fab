import { configInvalid } from '../../errors.ts'
import { exactly } from '../../records/time.ts'
import { LARGE_BODY, type Row, type Seen, unanswered } from '../rows/rows.ts'
import { type Answer, inTransaction, REPLICA } from './client.ts'

/**
 * The statements that make the table, for a migration. They can be run again, but hold up all writes while they wait for a `VACUUM`: so
 * not at each start.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export const postgresTable = (table = 'alonce'): string => `CREATE TABLE IF NOT EXISTS ${quoted(table)} (
  key text COLLATE "C" PRIMARY KEY,
  version bigint NOT NULL,
  body text NOT NULL,
  purge_at timestamptz
) WITH (fillfactor = 70);
CREATE INDEX IF NOT EXISTS "${table.split('.').at(-1)}_purge_at" ON ${quoted(table)} (purge_at);
`

const NAME = /^[a-z_][a-z0-9_]{0,50}(\.[a-z_][a-z0-9_]{0,50})?$/

function quoted(table: string): string {
  if (typeof table === 'string' && NAME.test(table)) return `"${table.replace('.', '"."')}"`
  throw configInvalid('table', 'must be a name of small letters, digits and "_", with its schema if it needs one: "app.alonce".')
}

type Name = 'purge' | 'list' | 'pin' | 'share' | 'lock' | 'write' | 'same' | 'level' | 'spoil' | 'ending' | 'kept'
export type Write = 'insert' | 'update'
/** What reads or writes rows by their keys. */
export type ByKey = { readonly [name in Write | 'load' | 'fetch']: string } & { batch(kind: Write, count: number): string }
export type Statements = { readonly [name in Name]: string } & ByKey & { readonly guarded: ByKey }

/** Version, end and body in one text: clients take longer over each column than over the rest of an answer. */
const ROW = `r.version || ' ' || coalesce((extract(epoch FROM r.purge_at) * 1000)::text, '') || ' ' || r.body`
// Not now(): within a transaction, that is when it began.
const NOW_MS = 'floor(extract(epoch FROM clock_timestamp()) * 1000)'
const SEEN = `concat_ws(' ', ${NOW_MS}, ${ROW}) AS seen`

/** In place of a row: the connection has a transaction open that has written something. Whoever answers so has written nothing. */
const OPEN = 'open'
/** In place of a row: it is to be fetched by itself. */
const LARGE = 'large'

/** Outside of the caller's transactions, the last value of a statement names the request, and comes back with the answer. */
const tag = (place: number): string => `$${place}::text AS tag`

// Asked before our own write begins: that gives the transaction a number, too.
const WRITER = 'writer AS MATERIALIZED (SELECT pg_current_xact_id_if_assigned() AS id)'
const IS_FREE = '(SELECT id FROM writer) IS NULL'
/** Changes nothing. A role that may only insert would begin payments, and store no result. */
const mayUpdate = (table: string): string =>
  `may_update AS (UPDATE ${table} SET version = version, body = body, purge_at = purge_at WHERE false)`
const WRITTEN = `concat('written ', pg_current_xact_id_if_assigned())`
const answer = (isWritten: string, row: string): string =>
  `SELECT concat_ws(' ', ${NOW_MS}, CASE WHEN ${isWritten} THEN ${WRITTEN} WHEN ${IS_FREE} THEN ${row} ELSE '${OPEN}' END) AS seen`

/** For Pgpool-II, which sends what only reads to a replica, within a transaction too. */
const SELECT = '/*NO LOAD BALANCE*/ SELECT'

/** For a statement with so many values of its own: how a read ends, and how a write does, and on what condition. */
interface Terms {
  readonly table: string
  read(values: number): string
  write(values: number): { readonly isAllowed: string; readonly end: string }
}

const unguarded = (table: string): Terms => ({
  table,
  read: (values) => tag(values + 1),
  write: (values) => ({ isAllowed: IS_FREE, end: tag(values + 1) }),
})

/** The guard's key follows the statement's own values. In a write, its body follows that. */
function guarded(table: string): Terms {
  const bodyAt = (place: number): string => `coalesce((SELECT g.body FROM ${table} g WHERE g.key = $${place}::text), '')`
  return {
    table,
    read: (values) => `${bodyAt(values + 1)} AS guard, ${tag(values + 2)}`,
    write: (values) => ({
      isAllowed: `${IS_FREE} AND ${bodyAt(values + 1)} = $${values + 2}::text`,
      end: `${bodyAt(values + 1)} AS guard, ${tag(values + 3)}`,
    }),
  }
}

/**
 * Nothing here waits for a transaction of somebody else's that has changed the row and is still open: the connection would be missing to
 * others meanwhile. What is locked is skipped, and a row that is there is not inserted against.
 */
function byKey(terms: Terms): ByKey {
  const { table } = terms
  const row = `(SELECT CASE WHEN octet_length(r.body) > ${LARGE_BODY} THEN '${LARGE}' ELSE ${ROW} END FROM ${table} r WHERE r.key = $1)`
  const load = (found: string): string => `${SELECT} concat_ws(' ', ${NOW_MS}, CASE WHEN pg_is_in_recovery() THEN '${REPLICA}'
    WHEN pg_current_xact_id_if_assigned() IS NULL THEN ${found} ELSE '${OPEN}' END) AS seen, ${terms.read(1)}`
  const isInTime = `${NOW_MS} <= $5::bigint`
  const outcome = answer('EXISTS (SELECT FROM done)', row)
  const [insert, update] = [terms.write(5), terms.write(6)]
  const batches: { [kind in Write]: string[] } = { insert: [], update: [] }
  return {
    batch: (kind, count) => (batches[kind][count] ??= batch(terms, kind, count)),
    load: load(row),
    fetch: load(`(SELECT ${ROW} FROM ${table} r WHERE r.key = $1)`),
    insert: `WITH ${WRITER}, ${mayUpdate(table)}, done AS (
        INSERT INTO ${table} (key, version, body, purge_at) SELECT $1::text, $2::bigint, $3::text, to_timestamp($4::float8)
        WHERE ${insert.isAllowed} AND ${isInTime} AND NOT EXISTS (SELECT FROM ${table} WHERE key = $1)
        ON CONFLICT (key) DO NOTHING RETURNING 1
      ) ${outcome}, ${insert.end}`,
    update: `WITH ${WRITER}, free AS (
        SELECT key FROM ${table} WHERE ${update.isAllowed} AND ${isInTime} AND key = $1 AND version = $6::bigint FOR UPDATE SKIP LOCKED
      ), done AS (
        UPDATE ${table} t SET version = $2::bigint, body = $3::text, purge_at = to_timestamp($4::float8)
        FROM free WHERE t.key = free.key RETURNING 1
      ) ${outcome}, ${update.end}`,
  }
}

export function statements(name: string): Statements {
  const table = quoted(name)
  const locked = `SELECT ${SEEN}, pg_current_xact_id()::text AS id FROM ${table} r
    WHERE r.key = $1 AND $2::text IN ('', pg_current_xact_id()::text)`
  return {
    ...byKey(unguarded(table)),
    guarded: byKey(guarded(table)),
    // An array is computed once; a subquery may be run again for each row, and would then find others.
    // Without the order, old statistics can make it a scan of the whole table.
    purge: `WITH gone AS (DELETE FROM ${table} WHERE key = ANY (ARRAY(
        SELECT key FROM ${table} WHERE purge_at < statement_timestamp() ORDER BY purge_at LIMIT $1::int FOR UPDATE SKIP LOCKED
      )) RETURNING 1) SELECT count(*)::text AS count, ${tag(2)} FROM gone`,
    list: `${SELECT} r.key AS key, concat_ws(' ', ${NOW_MS}, CASE WHEN pg_is_in_recovery() THEN '${REPLICA}' ELSE ${ROW} END) AS seen,
      ${tag(4)} FROM (SELECT) AS one LEFT JOIN (
        SELECT * FROM ${table} WHERE key > $1 AND key LIKE $2 ORDER BY key LIMIT $3::int
      ) r ON true ORDER BY r.key`,
    // In a transaction of the caller's, whose number tells it from others.
    pin: `${SELECT} pg_current_xact_id()::text AS id`,
    // FOR KEY SHARE would let renewals pass. But PostgreSQL 15 loses such a lock if it is taken during the update of a large row.
    share: `${locked} FOR SHARE`,
    lock: `${locked} FOR UPDATE`,
    level: `${SELECT} current_setting('transaction_isolation') AS level`,
    // In a savepoint, the row's writer is that savepoint: a number after the transaction's, of which the row has the last 32 bits.
    write: `WITH done AS (
        UPDATE ${table} t SET version = $2::bigint, body = $3::text, purge_at = to_timestamp($4::float8)
        WHERE key = $1 AND version = $6::bigint AND pg_current_xact_id()::text = $5::text
        RETURNING t.xmin::text::bigint - $5::text::bigint AS after
      ) SELECT ($5::text::bigint + (after & 4294967295))::text AS writer FROM done`,
    same: `${SELECT} 1 AS same WHERE pg_current_xact_id()::text = $1::text`,
    spoil: `${SELECT} $1::text::int`,
    // A savepoint may have been rolled back in a transaction that was committed. Not by xmin: a partitioned table does not return it.
    kept: `${SELECT} pg_xact_status($1::text::xid8) AS whole, ${tag(5)}, (EXISTS (
        SELECT FROM ${table} WHERE key = $2 AND version = $3::bigint AND encode(sha256(convert_to(body, 'UTF8')), 'hex') = $4
      ))::text AS there`,
    // The writer first: if it was the transaction that was rolled back, then both were.
    ending: `${SELECT} ${NOW_MS}::text AS seen, ${statusOf('$1')} AS writer, ${statusOf('$2')} AS whole,
      pg_visible_in_snapshot($2::text::xid8, pg_current_snapshot())::text AS visible, ${tag(3)}`,
  }
}

/** A number that is still to be given out was lost in a crash or a failover. */
const statusOf = (id: string): string =>
  `CASE WHEN ${id}::text::xid8 < pg_current_xact_id() THEN pg_xact_status(${id}::text::xid8) ELSE 'lost' END`

/** A longer body travels alone, in both directions: the others of a batch would wait for it. */
export const MAX_BATCHED_BODY = 16_384

/** `insert` or `update` for so many rows, with the same values for each. It answers for each, in their order. */
function batch({ table, write }: Terms, kind: Write, count: number): string {
  const types = ['text', 'bigint', 'text', 'float8', 'bigint', ...(kind === 'update' ? ['bigint'] : [])]
  const values = Array.from(
    { length: count },
    (_, n) => `(${n},${types.map((type, at) => `$${n * types.length + at + 1}::${type}`)})`,
  )
  const { isAllowed: mayWrite, end } = write(count * types.length)
  const isAllowed = `${mayWrite} AND ${NOW_MS} <= a.until`
  // Not NOT EXISTS: that becomes a join, which may change the order of the keys.
  const insert = `asked (n, key, version, body, purge, until) AS (VALUES ${values}), ${mayUpdate(table)}, done AS (
      INSERT INTO ${table} (key, version, body, purge_at) SELECT key, version, body, to_timestamp(purge) FROM asked a
      WHERE ${isAllowed} AND (SELECT 1 FROM ${table} t WHERE t.key = a.key) IS NULL
      ON CONFLICT (key) DO NOTHING RETURNING key)`
  const update = `asked (n, key, version, body, purge, until, expected) AS (VALUES ${values}), free AS (
      SELECT a.* FROM asked a JOIN ${table} t ON t.key = a.key AND t.version = a.expected WHERE ${isAllowed} FOR UPDATE OF t SKIP LOCKED
    ), done AS (
      UPDATE ${table} t SET version = free.version, body = free.body, purge_at = to_timestamp(free.purge)
      FROM free WHERE t.key = free.key RETURNING t.key)`
  const row = `(SELECT ${ROW} FROM ${table} r WHERE r.key = a.key AND octet_length(r.body) <= ${MAX_BATCHED_BODY})`
  return `WITH ${WRITER}, ${kind === 'insert' ? insert : update} ${answer('a.key IN (SELECT key FROM done)', row)},
    ${end} FROM asked a ORDER BY n`
}

export const isLarge = (answer: Answer | undefined): boolean => answer?.['seen']?.split(' ', 2)[1] === LARGE

/** The number of the transaction in which the row was written. */
export const writerOf = (answer: Answer | undefined): string => answer?.['seen']?.split(' ', 3)[2] ?? ''

/** `next`: the row that the statement was to write. It is the one in the answer if it was written. */
export function seen(answer: Answer | undefined, next?: Row): Seen {
  const text = answer?.['seen'] ?? ''
  const [time = '', version, purge = ''] = text.split(' ', 3)
  const guardBody = answer?.['guard']
  const told = { now: exactly(Number(time)), ...(typeof guardBody === 'string' && { guardBody }) }
  if (version === undefined) return { ...told, row: undefined }
  if (version === 'written') return { ...told, row: next }
  if (version === OPEN) throw inTransaction()
  if (version === REPLICA) throw unanswered('postgres', new Error('This is a replica, and may be behind'), false)
  // The body may have spaces of its own.
  const body = text.slice(time.length + version.length + purge.length + 3)
  return { ...told, row: { version: Number(version), body, purgeAtMs: purge === '' ? undefined : Number(purge) } }
}

const HOUR_MS = 3_600_000

/** Rounded up to the hour: most renewals then change no indexed column, and PostgreSQL leaves the indexes alone (a HOT update). */
export const purgeSeconds = (ms: number | undefined): number | null =>
  ms === undefined ? null : (Math.ceil(ms / HOUR_MS) * HOUR_MS) / 1000
