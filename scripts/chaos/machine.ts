import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { ServerStatus } from '../../lib/server/status.ts'
import { Violation, verify } from '../../test/simulation/violation.ts'
import { dieTogether } from '../die-together.ts'
import { HOST, type Network } from './network.ts'
import type { Run } from './run.ts'
import type { Volume } from './volume.ts'

export interface MachineParts {
  readonly run: Run
  readonly program: string
  readonly env: NodeJS.ProcessEnv
  readonly volume: Volume
  readonly network: Network
  readonly port: number
  /** None: the others reach it directly. */
  readonly proxyPort: number | undefined
}

/** An address and a disk, and the `alonce serve` that runs there. */
export class Machine {
  name: string
  /** `--members …` or `--join …`: the same at every start. */
  flags: readonly string[] = []
  /** Since its last start. */
  output = ''
  /** Otherwise its end is an anomaly. */
  mayEnd = false
  readonly listen: string
  readonly address: string
  readonly volume: Volume
  readonly #parts: MachineParts
  #child: ChildProcess | undefined
  #ended: Promise<unknown> = Promise.resolve()

  constructor(name: string, parts: MachineParts) {
    this.name = name
    this.#parts = parts
    this.volume = parts.volume
    this.listen = `${HOST}:${parts.port}`
    this.address = `${HOST}:${parts.proxyPort ?? parts.port}`
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  /** `killAt`: see `inside/files.ts`. */
  start(killAt?: string): void {
    const { run, program, env, network, port, proxyPort } = this.#parts
    verify(!run.isOver, () => 'The run is over')
    const who = ['--data', this.volume.data, '--name', this.name, '--listen', this.listen]
    const args = [program, 'serve', ...who, ...(proxyPort ? ['--address', this.address] : []), ...this.flags]
    const child = spawn(process.execPath, args, { env: { ...env, ...this.volume.env, CHAOS_KILL: killAt } })
    dieTogether(child)
    run.log(`${this.name} starts at ${this.address} ${this.flags.join(' ')}`)
    this.#child = child
    this.output = ''
    this.mayEnd = false
    if (proxyPort) child.once('exit', network.proxy(this.name, proxyPort, port))
    for (const input of [child.stdout, child.stderr]) createInterface({ input }).on('line', (line) => this.#said(line))
    child.once('close', (status, signal) => {
      this.#child = undefined
      const isExpected = this.mayEnd || (killAt !== undefined && signal === 'SIGKILL')
      if (!isExpected)
        run.end(new Violation(`${this.name} has ended by itself (${status ?? signal}): ${this.output.slice(-2000)}`))
    })
    this.#ended = new Promise((resolve) => child.once('close', resolve))
  }

  signal(signal: NodeJS.Signals): void {
    if (this.#child?.kill(signal)) this.#parts.run.log(`${this.name} gets ${signal}`)
  }

  async kill(): Promise<void> {
    this.mayEnd = true
    this.signal('SIGKILL')
    await this.#ended
  }

  async terminate(): Promise<void> {
    const child = this.#child
    this.mayEnd = true
    this.signal('SIGTERM')
    await this.#parts.run.until(`the end of ${this.name}`, () => !this.isRunning)
    verify(child?.exitCode === 0, () => `${this.name} has not stopped cleanly: ${this.output.slice(-2000)}`)
  }

  status(): Promise<ServerStatus | undefined> {
    return fetch(`http://${this.listen}/v1/status`, { signal: AbortSignal.timeout(20_000) })
      .then((response) => response.json() as Promise<ServerStatus>)
      .catch(() => undefined)
  }

  #said(line: string): void {
    this.output += `${line}\n`
    this.#parts.run.log(`${this.name}: ${line}`)
  }
}
