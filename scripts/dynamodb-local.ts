import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { type EventEmitter, once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { dieTogether } from './die-together.ts'

/** The reason for skipped tests, and an error message of the demo. */
export const JAVA_MISSING =
  'DynamoDB Local needs Java 17 or later with its module jdk.compiler, which was not found. Install it, for example with: apt-get install openjdk-17-jre-headless'

const MIN_JAVA = 17
/** On a busy machine it takes long. */
const MAX_START_MS = 90_000
const EMULATOR = join(import.meta.dirname, '../node_modules/amplify-dynamodb-simulator/emulator')

/** The major version of Java. @returns `undefined` if there is none that can run DynamoDB Local */
export function javaVersion(): number | undefined {
  const { stderr } = spawnSync('java', ['--add-modules=jdk.compiler', '-version'], { encoding: 'utf8' })
  const version = Number(/version "(\d+)/.exec(stderr ?? '')?.[1])
  return version >= MIN_JAVA ? version : undefined
}

export interface DynamoDBLocal {
  readonly endpoint: string
  readonly pid: number
  /** Kills the process, and waits until it has ended. */
  stop(): Promise<void>
}

/**
 * Starts AWS's DynamoDB Local, in memory, on a free port of the loopback address. Resolves before it answers: see `untilUp`.
 */
export async function startDynamoDBLocal(): Promise<DynamoDBLocal> {
  const port = await freePort()
  const java = [
    '-Xmx512m',
    '-XX:+UseSerialGC',
    '-XX:TieredStopAtLevel=1',
    `-Djava.library.path=${join(EMULATOR, 'DynamoDBLocal_lib')}`,
  ]
  const main = ['-cp', join(EMULATOR, 'DynamoDBLocal.jar'), join(import.meta.dirname, 'DynamoDBOnLoopback.java')]
  const flags = ['-inMemory', '-sharedDb', '-disableTelemetry', '-port', String(port)]
  // It writes a file into its working directory.
  const cwd = mkdtempSync(join(tmpdir(), 'alonce-dynamodb-'))
  const child: ChildProcess = spawn('java', [...java, ...main, ...flags], { cwd, stdio: 'ignore', env: withoutAws(process.env) })
  dieTogether(child)
  // Also if this process is interrupted.
  const kill = (): void => {
    child.kill('SIGKILL')
    rmSync(cwd, { recursive: true, force: true })
  }
  process.once('exit', kill)
  return {
    endpoint: `http://127.0.0.1:${port}`,
    pid: child.pid ?? 0,
    stop: async () => {
      process.removeListener('exit', kill)
      if (child.exitCode !== null || child.signalCode !== null) return
      const gone = once(child, 'exit')
      kill()
      await gone
      rmSync(cwd, { recursive: true, force: true })
    },
  }
}

/** Waits until DynamoDB Local answers. */
export async function untilUp(endpoint: string): Promise<void> {
  const until = Date.now() + MAX_START_MS
  for (;;) {
    const up = await fetch(loopback(endpoint)).then(
      (response) => response.arrayBuffer(),
      () => undefined,
    )
    if (up) return
    if (Date.now() > until) throw new Error(`DynamoDB Local did not come up within ${MAX_START_MS} ms`)
    await delay(50)
  }
}

/** Tests and demo must not send requests to other machines. @throws if the endpoint is not on this one */
export function loopback(endpoint: string): string {
  const { hostname } = new URL(endpoint)
  if (hostname !== '127.0.0.1' && hostname !== 'localhost' && hostname !== '[::1]') {
    throw new Error(`Refused: ${endpoint} is not on this machine`)
  }
  return endpoint
}

/** Removes the AWS settings from an environment. */
export function withoutAws(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !name.startsWith('AWS_')))
}

/**
 * Below the ports that systems give to outgoing connections: one of those could take it while its server starts, or is down.
 * No other call is given it, in any process, until this process ends: it holds the UDP port of that number.
 */
export async function freePort(draw = (): number => randomInt(20_000, 32_768)): Promise<number> {
  for (;;) {
    const port = draw()
    const claim = createSocket('udp4').bind(port, '127.0.0.1').unref()
    if ((await listens(claim)) && (await isUnused(port))) return port
    claim.close()
  }
}

async function isUnused(port: number): Promise<boolean> {
  const server = createServer().listen(port, '127.0.0.1')
  if (!(await listens(server))) return false
  await once(server.close(), 'close')
  return true
}

const listens = (socket: EventEmitter): Promise<boolean> =>
  once(socket, 'listening').then(
    () => true,
    () => false,
  )
