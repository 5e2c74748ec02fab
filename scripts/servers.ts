/** Throw-away servers of PostgreSQL, PgBouncer and Redis, on free loopback ports, with their data in a folder that goes with them. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { dieTogether } from './die-together.ts'
import { freePort } from './dynamodb-local.ts'

export interface Server {
  readonly url: string
  readonly pid: number
  /** Ends it with SIGKILL, as a crash would. Its data stay. */
  kill(): Promise<void>
  /** Starts it again after `kill`, with the same data, on the same port. */
  start(): Promise<void>
  /** Ends it and deletes its data. */
  stop(): Promise<void>
}

export type ServerName = 'postgres' | 'pgbouncer' | 'redis' | 'mariadb' | 'etcd'

const PACKAGES: { readonly [name in ServerName]: string } = {
  postgres: 'postgresql',
  pgbouncer: 'pgbouncer',
  redis: 'redis-server',
  mariadb: 'mariadb-server',
  etcd: 'etcd-server',
}

/** What to say where a server is not installed. `undefined`: it is. */
export function missing(name: ServerName): string | undefined {
  if (programOf(name) !== undefined) return undefined
  return `${PACKAGES[name]} is not installed. Install it: apt-get install ${PACKAGES[name]}`
}

const MAX_START_MS = 60_000

function programOf(name: ServerName): string | undefined {
  if (name === 'postgres') return postgresFolder() && join(postgresFolder() ?? '', 'postgres')
  const program = { pgbouncer: 'pgbouncer', redis: 'redis-server', mariadb: 'mariadbd', etcd: 'etcd' }[name]
  const folders = ['/usr/sbin', '/usr/bin', '/usr/local/bin', '/opt/homebrew/bin', ...(process.env['PATH'] ?? '').split(':')]
  return folders.map((folder) => join(folder, program)).find((path) => existsSync(path))
}

/** Debian keeps each version's programs in a folder of their own, which is not on the PATH. */
function postgresFolder(): string | undefined {
  const root = '/usr/lib/postgresql'
  const versions = existsSync(root) ? readdirSync(root).sort((a, b) => Number(b) - Number(a)) : []
  const folders = [...versions.map((version) => join(root, version, 'bin')), ...(process.env['PATH'] ?? '').split(':')]
  return folders.find((folder) => existsSync(join(folder, 'initdb')) && existsSync(join(folder, 'postgres')))
}

interface User {
  readonly uid: number
  readonly gid: number
}

/** Databases refuse to run as root: there they run as the user that Debian's package has made. */
function unprivileged(name = 'postgres'): User | undefined {
  if (process.getuid?.() !== 0) return undefined
  const idOf = (flag: string): number => Number(execFileSync('id', [flag, name], { encoding: 'utf8' }))
  return { uid: idOf('-u'), gid: idOf('-g') }
}

/** A PostgreSQL that answers to `postgres` without a password. `settings`: as in `postgresql.conf`. */
export async function startPostgres(settings: readonly string[] = []): Promise<Server> {
  const user = unprivileged()
  const data = folder('postgres', user)
  const port = await freePort()
  const bin = postgresFolder() ?? ''
  const made = spawnSync(join(bin, 'initdb'), ['-D', data, '-U', 'postgres', '-A', 'trust', '--no-sync', '-E', 'UTF8'], {
    ...user,
    cwd: data,
    encoding: 'utf8',
  })
  if (made.status !== 0) throw new Error(`initdb failed: ${made.stderr}`)
  const options = [`listen_addresses=127.0.0.1`, `unix_socket_directories=`, 'max_connections=300', ...settings]
  const args = ['-D', data, '-p', String(port), ...options.flatMap((setting) => ['-c', setting])]
  const url = `postgres://postgres@127.0.0.1:${port}/postgres`
  // It listens before it has recovered, and refuses everybody until then.
  const isReady = (): boolean => spawnSync(join(bin, 'pg_isready'), ['-q', '-d', url]).status === 0
  return run({ program: join(bin, 'postgres'), args, user, data, port, url, isReady })
}

/** PgBouncer before a PostgreSQL. In transaction mode, each transaction may meet another connection. */
export async function startPgBouncer(postgresUrl: string, mode: 'transaction' | 'session' = 'transaction'): Promise<Server> {
  const user = unprivileged()
  const data = folder('pgbouncer', user)
  const port = await freePort()
  const target = new URL(postgresUrl)
  const config = join(data, 'pgbouncer.ini')
  writeFileSync(join(data, 'users.txt'), '"postgres" ""\n')
  writeFileSync(
    config,
    `[databases]
postgres = host=127.0.0.1 port=${target.port} dbname=postgres user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
auth_type = any
auth_file = ${join(data, 'users.txt')}
pool_mode = ${mode}
default_pool_size = 20
max_client_conn = 1000
ignore_startup_parameters = extra_float_digits
`,
  )
  const program = programOf('pgbouncer') ?? ''
  return run({ program, args: [config], user, data, port, url: `postgres://postgres@127.0.0.1:${port}/postgres` })
}

/** A Redis that forgets nothing it has acknowledged. `settings`: as on its command line, `['--appendfsync', 'everysec']`. */
export async function startRedis(settings: readonly string[] = []): Promise<Server> {
  const data = folder('redis', undefined)
  const port = await freePort()
  const durable = ['--appendonly', 'yes', '--appendfsync', 'always', '--maxmemory-policy', 'noeviction', '--save', '']
  const args = ['--port', String(port), '--bind', '127.0.0.1', '--dir', data, ...durable, ...settings]
  return run({ program: programOf('redis') ?? '', args, user: undefined, data, port, url: `redis://127.0.0.1:${port}` })
}

/** MariaDB, which speaks MySQL's protocol; `root` has no password. */
export async function startMariaDB(): Promise<Server> {
  const user = unprivileged('mysql')
  const data = folder('mariadb', user)
  const port = await freePort()
  const options = ['--no-defaults', `--datadir=${data}`]
  const made = spawnSync('mariadb-install-db', [...options, '--auth-root-authentication-method=normal', '--skip-test-db'], {
    ...user,
    cwd: data,
    encoding: 'utf8',
  })
  if (made.status !== 0) throw new Error(`mariadb-install-db failed: ${made.stderr}`)
  const network = [`--port=${port}`, '--bind-address=127.0.0.1', `--socket=${join(data, 'socket')}`]
  const args = [...options, ...network, '--skip-log-bin', '--innodb-flush-log-at-trx-commit=0']
  return run({ program: programOf('mariadb') ?? '', args, user, data, port, url: `mysql://root@127.0.0.1:${port}/mysql` })
}

/** Three members. Resolves when they listen: they may have no leader yet. */
export async function startEtcd(): Promise<Server[]> {
  const members = await Promise.all(
    ['a', 'b', 'c'].map(async (name) => ({ name, port: await freePort(), peer: `http://127.0.0.1:${await freePort()}` })),
  )
  const cluster = members.map(({ name, peer }) => `${name}=${peer}`).join()
  return Promise.all(
    members.map(({ name, port, peer }) => {
      const url = `http://127.0.0.1:${port}`
      const peers = ['--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer, '--initial-cluster', cluster]
      const args = ['--name', name, '--listen-client-urls', url, '--advertise-client-urls', url, ...peers]
      return run({ program: programOf('etcd') ?? '', args, user: undefined, data: folder('etcd', undefined), port, url })
    }),
  )
}

function folder(name: string, user: User | undefined): string {
  const path = mkdtempSync(join(tmpdir(), `alonce-${name}-`))
  if (user) chownSync(path, user.uid, user.gid)
  return path
}

interface Program {
  readonly program: string
  readonly args: readonly string[]
  readonly user: User | undefined
  readonly data: string
  readonly port: number
  readonly url: string
  /** Default: when it listens. */
  readonly isReady?: () => boolean
}

async function run({ program, args, user, data, port, url, isReady = () => true }: Program): Promise<Server> {
  let child: ChildProcess | undefined
  const start = async (): Promise<void> => {
    child = spawn(program, args, { ...user, cwd: data, stdio: ['ignore', 'pipe', 'ignore'], detached: true })
    child.stdout?.resume()
    dieTogether(child, 'group')
    await untilReady(port, child, isReady)
  }
  const kill = async (): Promise<void> => {
    if (!child || child.exitCode !== null || child.signalCode !== null) return
    // PostgreSQL's processes leave its group, and end when they notice. Until then they answer, and no other server starts on their data.
    // They all have its output, so the last one closes that.
    const gone = once(child, 'close')
    killGroup(child)
    await gone
  }
  const clean = (): void => {
    killGroup(child)
    rmSync(data, { recursive: true, force: true })
  }
  process.once('exit', clean)
  await start()
  return {
    url,
    get pid() {
      return child?.pid ?? 0
    },
    kill,
    start,
    stop: async () => {
      process.removeListener('exit', clean)
      await kill()
      rmSync(data, { recursive: true, force: true, maxRetries: 5 })
    },
  }
}

function killGroup(child: ChildProcess | undefined): void {
  try {
    if (child?.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
  } catch {
    // Nothing is left of it.
  }
}

async function untilReady(port: number, child: ChildProcess, isReady: () => boolean): Promise<void> {
  for (const until = Date.now() + MAX_START_MS; Date.now() < until; await delay(20)) {
    if (child.exitCode !== null) throw new Error(`${child.spawnfile} ended with status ${child.exitCode}`)
    if ((await isListening(port)) && isReady()) return
  }
  throw new Error(`${child.spawnfile} did not come up within ${MAX_START_MS} ms`)
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1')
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', () => resolve(false))
  })
}
