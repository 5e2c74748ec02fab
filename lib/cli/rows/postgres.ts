import type { Database } from '../../stores/databases.ts'
import { type Answer, type Ask, askOf, failure } from '../../stores/postgres/client.ts'
import { postgresTable } from '../../stores/postgres/store.ts'
import type { CreatedTable, Finding } from '../backend.ts'
import { durationText, printable } from '../format.ts'
import { UsageError } from '../host.ts'

type Postgres = Extract<Database, { readonly kind: 'postgres' }>

export const postgresMigration = ({ table }: Postgres): string => postgresTable(table)

async function hasPostgresTable({ client, table = 'alonce' }: Postgres): Promise<boolean> {
  const [found] = await askOf(client)('SELECT to_regclass($1)::text AS name', [table]).catch((error) =>
    Promise.reject(failure(error)),
  )
  return found?.['name'] != null
}

export async function createPostgresTable(database: Postgres): Promise<CreatedTable> {
  const { client, table = 'alonce' } = database
  if (await hasPostgresTable(database)) return { table, created: false }
  // It refuses a name that would need quotes.
  const migration = postgresTable(table)
  try {
    // One transaction. Of two that come at once, the second sees the table of the first.
    await askOf(client)(
      `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(hashtext('alonce'));
      DO $$ BEGIN IF EXISTS (${namesakesOf(`'${table}'`)}) THEN RAISE 'another schema has this table'; END IF; END $$; ${migration}`,
      [],
    )
    return { table, created: true }
  } catch (error) {
    const [namesake] = await namesakeFindings(askOf(client), table).catch(() => [])
    throw namesake ? new UsageError(`Nothing was created: ${namesake.found}. ${namesake.remedy}`) : failure(error)
  }
}

/** A name with its schema has none: no table is called so. */
const namesakesOf = (table: string): string => `SELECT relnamespace::regnamespace::text || '.' || relname AS name FROM pg_class
  WHERE relname = ${table}::text AND relkind IN ('r', 'p') AND relpersistence <> 't' AND oid IS DISTINCT FROM to_regclass(${table})
  ORDER BY 1 LIMIT 5`

/** By default each role looks in a schema of its own name first: two roles may find two tables. */
async function namesakeFindings(ask: Ask, table: string): Promise<readonly Finding[]> {
  const names = (await ask(namesakesOf('$1'), [table])).map(({ name }) => printable(String(name)))
  if (names.length === 0) return []
  const found = `another role may take ${names.join(' or ')} for the table ${table}, and run again what has run here`
  return [
    {
      check: 'postgres.schema',
      severity: 'warning',
      found,
      remedy:
        'Name the schema, ?table=SCHEMA.TABLE: for callers that do the same work, the one that has their records; for another tenant or stage, its own.',
    },
  ]
}

export const CREATE_TABLE = 'If your records are in another table, name that (?table=). For a new store: alonce table create'
const OLD_ROWS = 10_000
const LONG_OPEN_S = 10

/** Whatever else may refuse a body, as the statement that removes it. */
const STRICTER = `SELECT min(remedy) FROM pg_attribute a, LATERAL (
  SELECT format('ALTER TABLE %s ALTER body TYPE text', attrelid::regclass) AS remedy FROM pg_type WHERE oid = atttypid AND typtype = 'd'
  UNION SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', attrelid::regclass, conname) FROM pg_constraint
    WHERE conrelid = attrelid AND contype = 'c' AND attnum = ANY (conkey)
  UNION SELECT format('DROP INDEX %s', indexrelid::regclass) FROM pg_index JOIN pg_depend ON objid = indexrelid
    WHERE indexprs IS NOT NULL AND refobjid = attrelid AND refobjsubid = attnum
  ) found WHERE attrelid = to_regclass($1) AND attname = 'body'`

const SERVER = `SELECT current_setting('server_version') AS version, pg_is_in_recovery()::text AS replica, to_regclass($1)::text AS found,
  current_setting('fsync') AS fsync, current_setting('synchronous_commit') AS commits,
  current_setting('transaction_read_only') AS readonly,
  (SELECT count(*) FROM pg_stat_replication WHERE sync_state IS DISTINCT FROM 'sync')::text AS followers,
  (SELECT count(*) FROM pg_stat_replication WHERE sync_state IS DISTINCT FROM 'async')::text AS connected,
  pg_has_role('pg_read_all_stats', 'USAGE')::text AS sees,
  (current_setting('synchronous_standby_names') <> '')::text AS standbys,
  coalesce(substring(current_setting('synchronous_standby_names') FROM '([0-9]+) *[(]'), '1') AS needed,
  (SELECT relpersistence::text FROM pg_class WHERE oid = to_regclass($1)) AS persistence,
  (SELECT format_type(atttypid, atttypmod) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
    WHERE attrelid = to_regclass($1) AND attname = 'body' AND greatest(atttypmod, typtypmod) > 0) AS narrow,
  (SELECT min(indexrelid::regclass::text) FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
    JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = relam
    WHERE indrelid = to_regclass($1) AND attname = 'body' AND amname = 'btree') AS index,
  (SELECT attlen IN (2, 4) FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = 'version')::text AS small,
  EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = to_regclass($1))::text AS subscribed,
  (${STRICTER}) AS stricter,
  EXISTS (SELECT FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
    WHERE i.indrelid = to_regclass($1) AND i.indisunique AND i.indnkeyatts = 1 AND a.attname = 'key')::text AS keyed`

const OF_TABLE = (table: string) => `SELECT
  array_to_string(ARRAY(SELECT p FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) p
    WHERE NOT has_table_privilege('${table}', p)), ', ') AS missing,
  row_security_active('${table}')::text AS policed,
  (SELECT count(*) FROM (SELECT FROM ${table} WHERE purge_at < now() - interval '1 day' LIMIT ${OLD_ROWS + 1}) old)::text AS old`

/** Transactions that have changed or locked rows of the table, and now do nothing: nobody can change these rows until they end. */
const IDLE = `SELECT a.pid::text AS pid, max(coalesce(nullif(a.application_name, ''), a.usename, '')) AS who,
  extract(epoch FROM clock_timestamp() - min(a.state_change))::text AS seconds
  FROM pg_stat_activity a JOIN pg_locks l ON l.pid = a.pid
  WHERE (a.state LIKE 'idle in transaction%' OR a.wait_event = 'ClientRead')
  AND a.state_change < clock_timestamp() - interval '${LONG_OPEN_S} s'
  AND l.relation = to_regclass($1) AND l.mode IN ('RowExclusiveLock', 'RowShareLock')
  GROUP BY a.pid ORDER BY min(a.state_change) LIMIT 5`

export async function postgresFindings({ client, table = 'alonce' }: Postgres): Promise<readonly Finding[]> {
  const ask = askOf(client)
  const [server = {}] = await ask(SERVER, [table]).catch((error) => {
    const known = failure(error)
    // Why a server does not answer is told best by its client.
    throw known.code === 'STORE_DENIED' ? known : error
  })
  const about = [...serverFindings(server), tableFinding(server, table), ...(await namesakeFindings(ask, table))]
  if (server['found'] === null) return about
  const within = await tableFindings(ask, table, server['sees'] === 'true').catch((error) => Promise.reject(failure(error)))
  return [...about, ...within]
}

function roleFinding({ version, replica, readonly }: Answer): Finding {
  const [check, found] = ['postgres.server', `PostgreSQL ${version}`]
  const refusing = (why: string, remedy: string): Finding => ({ check, severity: 'error', found: `${found}, ${why}`, remedy })
  if (replica === 'true') return refusing('a replica: it refuses writes, and its reads are old', 'Name the primary in the URL.')
  if (readonly === 'on')
    return refusing(
      'read-only',
      'If it is a former primary, leave it so, and name the new one in the URL. Some hosts do this to a full disk.',
    )
  return { check, severity: 'ok', found }
}

function serverFindings(server: Answer): readonly Finding[] {
  const { fsync, commits } = server
  const isDurable = fsync === 'on' && commits !== 'off'
  return [
    roleFinding(server),
    isDurable
      ? { check: 'postgres.durability', severity: 'ok', found: 'a commit is on disk before it is acknowledged' }
      : {
          check: 'postgres.durability',
          severity: 'error',
          found: `${fsync === 'on' ? 'synchronous_commit' : 'fsync'} is off: a crash takes back the last commits, and a lock is granted twice`,
          remedy:
            fsync === 'on'
              ? 'ALTER ROLE CURRENT_USER SET synchronous_commit = on; then restart the applications, whose connections keep the old one. A later role needs it too.'
              : 'Set fsync = on in postgresql.conf.',
        },
    ...replicaFindings(server),
  ]
}

function replicaFindings({ replica, commits, followers, connected, needed, standbys, sees }: Answer): readonly Finding[] {
  const check = 'postgres.replicas'
  const waits = standbys === 'true' && replica !== 'true' && commits !== 'local' && commits !== 'off'
  if (waits && Number(connected) < Number(needed)) {
    const found = `${connected} of ${needed} synchronous replicas are connected: every write waits for the rest`
    return [{ check, severity: 'error', found, remedy: 'Bring one of synchronous_standby_names back.' }]
  }
  if (followers === '0' && !(standbys === 'true' && commits === 'local')) return []
  const which =
    sees !== 'true' && standbys === 'true'
      ? 'replicas, and without pg_read_all_stats this role does not see which are asynchronous'
      : 'replicas that a commit need not wait for'
  const remedy =
    'Make the one that takes over synchronous (synchronous_standby_names, synchronous_commit = on). Such a failover can grant a fence twice.'
  return [{ check, severity: 'warning', found: `there are ${which}: a failover to one forgets the last commits`, remedy }]
}

function tableFinding({ found, persistence, subscribed, keyed, small, narrow, index, stricter }: Answer, table: string): Finding {
  const check = 'postgres.table'
  if (subscribed === 'true')
    return {
      check,
      severity: 'error',
      found: `the table ${table} is a logical replica: what runs here runs again at its publisher`,
      remedy: 'Name the publisher in the URL. To move: stop its callers, let this one catch up, and drop the subscription.',
    }
  if (persistence === 'u')
    return {
      check,
      severity: 'error',
      found: `the table ${table} is unlogged: a crash empties it`,
      remedy: `ALTER TABLE ${table} SET LOGGED`,
    }
  if (found !== null && keyed !== 'true')
    return {
      check,
      severity: 'error',
      found: `the table ${table} has no primary key: every call fails`,
      remedy: `ALTER TABLE ${table} ADD PRIMARY KEY (key)`,
    }
  if (small === 'true')
    return {
      check,
      severity: 'error',
      found: `the column version of ${table} is too small for a version`,
      remedy: `ALTER TABLE ${table} ALTER version TYPE bigint`,
    }
  if (narrow)
    return {
      check,
      severity: 'error',
      found: `the column body of ${table} is ${printable(narrow)}: a longer result is lost, and its operation runs again`,
      remedy: `ALTER TABLE ${table} ALTER body TYPE text`,
    }
  if (index)
    return {
      check,
      severity: 'error',
      found: `an index holds the column body of ${table}: a long result is lost, and its operation runs again`,
      remedy: `DROP INDEX ${printable(index)}`,
    }
  if (stricter)
    return {
      check,
      severity: 'warning',
      found: `a domain, a check or an index judges the column body of ${table}: if it refuses a result, the operation runs again`,
      remedy: printable(stricter),
    }
  if (found !== null) return { check, severity: 'ok', found: `the table ${table} is there` }
  return { check, severity: 'error', found: `there is no table ${table}`, remedy: CREATE_TABLE }
}

function permissionFinding(table: string, missing: string | null, isPoliced: boolean): Finding {
  const check = 'postgres.permissions'
  if (missing !== '') {
    const remedy = `GRANT SELECT, INSERT, UPDATE, DELETE ON ${table} TO …`
    return { check, severity: 'error', found: `the role lacks ${missing} on the table`, remedy }
  }
  if (!isPoliced) return { check, severity: 'ok', found: 'the role may read and write the table' }
  const found = 'row level security applies to the role: where it hides a row, calls fail and results are lost'
  return { check, severity: 'warning', found, remedy: 'See that a policy gives this role every row.' }
}

async function tableFindings(ask: Ask, table: string, seesAll: boolean): Promise<readonly Finding[]> {
  const [{ missing = '', policed, old } = {}] = await ask(OF_TABLE(table), [])
  const idle = await ask(IDLE, [table])
  return [
    permissionFinding(table, missing, policed === 'true'),
    Number(old) <= OLD_ROWS
      ? { check: 'postgres.old-rows', severity: 'ok', found: `${old} records should have been deleted a day ago` }
      : {
          check: 'postgres.old-rows',
          severity: 'warning',
          found: `more than ${OLD_ROWS} records should have been deleted a day ago`,
          remedy: 'Run: alonce purge',
        },
    idle.length === 0
      ? {
          check: 'postgres.idle-transactions',
          severity: 'ok',
          found: `no idle transaction${seesAll ? '' : ' of this role'} holds rows of the table`,
        }
      : {
          check: 'postgres.idle-transactions',
          severity: 'warning',
          found: `idle transactions hold rows of the table: ${idle.map(idleText).join(', ')}`,
          remedy: `SELECT pg_terminate_backend(${idle[0]?.['pid']}); and set idle_in_transaction_session_timeout and tcp_keepalives_idle`,
        },
  ]
}

const idleText = ({ pid, who, seconds }: Answer): string => `pid ${pid} (${who}) for ${durationText(Number(seconds) * 1000)}`
