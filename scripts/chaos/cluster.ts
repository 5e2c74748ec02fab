import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { FIRST_VERSION } from '../../lib/raft/node/versions.ts'
import type { ServerStatus } from '../../lib/server/status.ts'
import { PATIENCE_MS } from '../../test/support/patience.ts'
import { Machine } from './machine.ts'
import { Network } from './network.ts'
import type { Run } from './run.ts'
import { Volume } from './volume.ts'

export interface ClusterPlan {
  readonly program: string
  readonly journal: string
  /** One for each member, and one for the spare machine. */
  readonly ports: readonly number[]
  /** As many, or none. */
  readonly proxyPorts: readonly number[]
  readonly diskMegabytes: number | undefined
}

/** The machines, as their operator sees them. */
export class Cluster {
  readonly network = new Network()
  readonly machines: readonly Machine[]
  spare: Machine
  readonly #run: Run
  readonly #program: string
  readonly #env: Record<'CHAOS_JOURNAL' | 'CHAOS_VERSION' | 'NODE_COMPILE_CACHE', string>
  #names = 0

  constructor(run: Run, { program, journal, ports, proxyPorts, diskMegabytes }: ClusterPlan) {
    this.#run = run
    this.#program = program
    this.#env = { CHAOS_JOURNAL: journal, CHAOS_VERSION: String(FIRST_VERSION), NODE_COMPILE_CACHE: join(run.folder, 'cache') }
    const shared = { run, program, env: this.#env, network: this.network }
    this.machines = ports.map((port, i) => {
      const volume = new Volume(join(run.folder, `disk-${i + 1}`), diskMegabytes)
      return new Machine(this.newName(), { ...shared, volume, port, proxyPort: proxyPorts[i] })
    })
    this.spare = this.machines.at(-1) as Machine
    if (this.members.length > 1) for (const member of this.members) member.flags = ['--members', this.addresses.join(',')]
  }

  get members(): readonly Machine[] {
    return this.machines.filter((machine) => machine !== this.spare)
  }

  get addresses(): readonly string[] {
    return this.members.map(({ address }) => address)
  }

  newName(): string {
    return `m${++this.#names}`
  }

  /** For all that starts from now on. */
  raiseVersion(): number {
    const version = Number(this.#env.CHAOS_VERSION) + 1
    this.#env.CHAOS_VERSION = String(version)
    return version
  }

  /** Runs the command `alonce`, and says whether it has succeeded. */
  /** What the command has printed; `undefined`: it has failed. */
  output(...args: readonly string[]): Promise<string | undefined> {
    return new Promise((resolve) =>
      execFile(process.execPath, [this.#program, ...args], { env: this.#env, timeout: PATIENCE_MS }, (error, out, err) => {
        this.#run.log(`alonce ${args.join(' ')}: ${out}${err}`.trim())
        resolve(error === null ? out : undefined)
      }),
    )
  }

  async alonce(...args: readonly string[]): Promise<boolean> {
    return (await this.output(...args)) !== undefined
  }

  /** Waits until every member votes and has applied `index`. Returns the leader. */
  async whole(index: number): Promise<Machine> {
    const { members } = this
    const names = String(members.map(({ name }) => name).sort())
    const isWell = (status: ServerStatus | undefined): boolean =>
      status?.status === 'ready' &&
      status.appliedIndex >= index &&
      String(status.members.map(({ name, voter }) => voter && name).sort()) === names
    for (const member of members)
      await this.#run.until(`${member.name} to be ready among ${names}`, async () => isWell(await member.status()), 100)
    return this.#run.until('a leader', async () => {
      const statuses = await Promise.all(members.map((member) => member.status()))
      return members.find((_, i) => statuses[i]?.role === 'leader')
    })
  }

  async killAll(): Promise<void> {
    await Promise.all(this.machines.map((machine) => machine.kill()))
  }
}
