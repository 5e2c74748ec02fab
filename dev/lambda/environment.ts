import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { dieTogether } from '../../scripts/die-together.ts'
import { type Answer, type Invocation, RuntimeApi } from './runtime-api.ts'
import { runtimeClient } from './runtime-client.ts'

/** The outcome of an invocation. */
export type Outcome = Answer | { readonly kind: 'timed-out' } | { readonly kind: 'crashed'; readonly how: string }

/** A function's code and settings. */
export interface Deployment {
  readonly name: string
  readonly taskRoot: string
  readonly timeoutMs: number
  /** Maximum number of environments. On Lambda: reserved concurrency. */
  readonly environments: number
  /** Maximum invocations at the same time in one environment. Default: 1. On Lambda, only managed instances have more. */
  readonly concurrency?: number
  /** The time from an invocation's deadline until it is killed. Default: 700, the longest time measured on Lambda. */
  readonly killDelayMs?: number
  readonly variables?: Variables
  /** Modules to load before the runtime client. */
  readonly preload?: readonly string[]
  /** Opens proxies for one environment, and returns variables with their addresses. */
  readonly connect?: (environment: Environment) => Promise<Connection>
  /** Called right before the environment receives an invocation. */
  readonly onStart?: (environment: Environment, invocation: Invocation) => void
  /** Receives the function's output in pieces, not line by line. */
  readonly onOutput?: (environment: Environment, text: string) => void
}
export interface Variables {
  readonly [name: string]: string
}
export interface Connection {
  readonly variables: Variables
  close(): Promise<void>
}

interface Running {
  readonly invocation: Invocation
  readonly resolve: (outcome: Outcome | undefined) => void
  deadlineMs: number
  timer: NodeJS.Timeout | undefined
}

const RAPID_CLIENT = join(import.meta.dirname, 'rapid-client.process.ts')
const KILL_DELAY_MS = 700
const MAX_LOG_CHARS = 20_000

/**
 * An execution environment: a process with AWS's runtime client and the function. As on Lambda, it is frozen (SIGSTOP) between
 * invocations, and killed when an invocation takes too long.
 */
export class Environment {
  readonly name: string
  /** Resolves when the process has ended. */
  readonly ended: Promise<void>
  readonly #deployment: Deployment
  readonly #api: RuntimeApi
  readonly #waiting: Running[] = []
  readonly #running = new Map<string, Running>()
  readonly #ended = Promise.withResolvers<void>()
  #process: ChildProcess | undefined
  #connection: Connection | undefined
  #log = ''
  #asking = 0
  #hasStarted = false
  #dead = false

  constructor(name: string, deployment: Deployment) {
    this.name = name
    this.ended = this.#ended.promise
    this.#deployment = deployment
    this.#api = new RuntimeApi({
      onNext: () => this.#next(),
      onAnswer: (requestId, answer) => this.#finish(requestId, answer),
      onInitError: (error) => this.#write(error),
    })
    this.#start().catch((error: unknown) => this.#end(String(error)))
  }

  /** The process has ended or was killed. */
  get dead(): boolean {
    return this.#dead
  }
  /** Of its process, once that is started. */
  get pid(): number | undefined {
    return this.#process?.pid
  }
  /** Whether the function was loaded. */
  get hasStarted(): boolean {
    return this.#hasStarted
  }
  /** The number of its invocations, waiting ones included. */
  get load(): number {
    return this.#waiting.length + this.#running.size
  }
  /** The end of its output. */
  get log(): string {
    return this.#log
  }

  /** @returns `undefined` if the environment ended before it received the invocation */
  run(invocation: Invocation): Promise<Outcome | undefined> {
    const { promise, resolve } = Promise.withResolvers<Outcome | undefined>()
    this.#waiting.push({ invocation, resolve, deadlineMs: 0, timer: undefined })
    this.#dispatch()
    return promise
  }

  /** Simulates a machine failure, or a function that uses too much memory. */
  kill(): void {
    this.#dead = true
    this.#process?.kill('SIGKILL')
  }

  /** Freezes the process during its invocations. Their time-outs are paused. */
  freeze(): void {
    for (const running of this.#running.values()) clearTimeout(running.timer)
    this.#process?.kill('SIGSTOP')
  }

  /** Continues after `freeze`. An invocation past its deadline still runs for `killDelayMs`. */
  thaw(): void {
    for (const running of this.#running.values()) this.#watch(running)
    this.#process?.kill('SIGCONT')
  }

  async #start(): Promise<void> {
    const { taskRoot, preload = [] } = this.#deployment
    const [address, connection] = await Promise.all([this.#api.open(), this.#deployment.connect?.(this)])
    this.#connection = connection
    const args = [RAPID_CLIENT, ...preload].flatMap((module) => ['--import', module])
    const env = variablesOf(this.#deployment, { ...connection?.variables, AWS_LAMBDA_RUNTIME_API: address })
    const child = spawn(process.execPath, [...args, runtimeClient(), 'index.handler'], {
      cwd: taskRoot,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    this.#process = child
    dieTogether(child)
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (data: Buffer) => this.#write(String(data)))
    child.once('exit', (code, signal) => {
      this.#end(signal ?? `exit ${code}`)
    })
  }

  #next(): void {
    this.#hasStarted = true
    this.#asking++
    this.#dispatch()
    // Lambda never freezes an environment that can run several invocations.
    if (this.load === 0 && (this.#deployment.concurrency ?? 1) === 1) this.#process?.kill('SIGSTOP')
  }

  #dispatch(): void {
    while (this.#asking > 0 && !this.#dead) {
      const running = this.#waiting.shift()
      if (!running) return
      this.#asking--
      this.#running.set(running.invocation.requestId, running)
      this.#deployment.onStart?.(this, running.invocation)
      running.deadlineMs = Date.now() + this.#deployment.timeoutMs
      this.#watch(running)
      this.#process?.kill('SIGCONT')
      this.#api.hand(running.invocation, running.deadlineMs)
    }
  }

  #watch(running: Running): void {
    const { killDelayMs = KILL_DELAY_MS } = this.#deployment
    const leftMs = Math.max(0, running.deadlineMs - Date.now())
    clearTimeout(running.timer)
    running.timer = setTimeout(() => {
      this.#finish(running.invocation.requestId, { kind: 'timed-out' })
      this.kill()
    }, leftMs + killDelayMs)
  }

  #finish(requestId: string, outcome: Outcome): void {
    const running = this.#running.get(requestId)
    if (!running) return
    this.#running.delete(requestId)
    clearTimeout(running.timer)
    running.resolve(outcome)
  }

  #end(how: string): void {
    this.#dead = true
    for (const requestId of this.#running.keys()) this.#finish(requestId, { kind: 'crashed', how })
    for (const { resolve } of this.#waiting.splice(0)) resolve(undefined)
    void Promise.all([this.#api.close(), this.#connection?.close()]).then(() => this.#ended.resolve())
  }

  #write(text: string): void {
    this.#log = (this.#log + text).slice(-MAX_LOG_CHARS)
    this.#deployment.onOutput?.(this, text)
  }
}

function variablesOf({ name, taskRoot, concurrency, variables }: Deployment, own: Variables): Variables {
  return {
    PATH: process.env['PATH'] ?? '',
    TZ: ':UTC',
    // All environments run the same bundle, so they share its compiled code.
    NODE_COMPILE_CACHE: join(taskRoot, 'compiled'),
    LAMBDA_TASK_ROOT: taskRoot,
    _HANDLER: 'index.handler',
    AWS_EXECUTION_ENV: 'AWS_Lambda_nodejs26.x',
    AWS_LAMBDA_FUNCTION_NAME: name,
    AWS_LAMBDA_FUNCTION_VERSION: '$LATEST',
    AWS_LAMBDA_FUNCTION_MEMORY_SIZE: '512',
    AWS_LAMBDA_LOG_GROUP_NAME: `/aws/lambda/${name}`,
    AWS_LAMBDA_LOG_STREAM_NAME: 'stream',
    AWS_REGION: 'eu-central-1',
    AWS_ACCESS_KEY_ID: 'fake',
    AWS_SECRET_ACCESS_KEY: 'fake',
    ...(concurrency === undefined
      ? {}
      : { AWS_LAMBDA_MAX_CONCURRENCY: String(concurrency), AWS_LAMBDA_NODEJS_WORKER_COUNT: '1' }),
    ...variables,
    ...own,
  }
}
