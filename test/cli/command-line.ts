import { type ChildProcess, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { dirname } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { PutItemCommand } from '@aws-sdk/client-dynamodb'
import { afterAll, inject } from 'vitest'
import type { AlonceRecord, Fence, LockRecord, OnceRecord, RecordKey } from '../../lib/records/record.ts'
import { address } from '../../lib/stores/dynamodb/item.ts'
import { lockRules } from '../../lib/stores/dynamodb/lock-writes.ts'
import { operationRules } from '../../lib/stores/dynamodb/operation-writes.ts'
import { dynamodbStore } from '../../lib/stores/dynamodb/store.ts'
import type { Store } from '../../lib/stores/store.ts'
import { withoutAws } from '../../scripts/dynamodb-local.ts'
import { encodeHead } from '../../scripts/scale/head-item.ts'
import { localConfig, testTable } from '../support/dynamodb-table.ts'
import { PATIENCE_MS } from '../support/patience.ts'

/** `alonce` as it is published: bundled, and run in separate processes. */
export const PROGRAM = inject('program')

const started: Running[] = []
afterAll(() => {
  // Failed tests may leave processes.
  for (const running of started) running.signal('SIGKILL')
})

export interface Ended {
  readonly status: number | null
  readonly out: string
  readonly err: string
}

/** A running `alonce`. */
export class Running {
  readonly child: ChildProcess
  out = ''
  err = ''
  readonly #ended: Promise<unknown>
  #listeners: (() => void)[] = []

  constructor(file: string, args: readonly string[], env: NodeJS.ProcessEnv) {
    this.child = spawn(process.execPath, [file, ...args], { stdio: ['ignore', 'pipe', 'pipe'], env })
    this.#ended = once(this.child, 'close')
    this.child.stdout?.on('data', (data: Buffer) => this.#receive('out', data))
    this.child.stderr?.on('data', (data: Buffer) => this.#receive('err', data))
  }

  /** Resolves when its output matches. */
  async prints(pattern: RegExp): Promise<RegExpExecArray> {
    for (;;) {
      const found = pattern.exec(this.out) ?? pattern.exec(this.err)
      if (found) return found
      if (this.child.exitCode !== null)
        throw new Error(`It ended with ${this.child.exitCode} and never printed ${pattern}: ${this.out}${this.err}`)
      await new Promise<void>((resolve) => {
        this.#listeners.push(resolve)
        void once(this.child, 'close').then(() => resolve())
      })
    }
  }

  signal(signal: NodeJS.Signals): void {
    this.child.kill(signal)
  }

  async ended(): Promise<Ended> {
    await this.#ended
    return { status: this.child.exitCode, out: this.out, err: this.err }
  }

  #receive(stream: 'out' | 'err', data: Buffer): void {
    this[stream] += String(data)
    for (const resolve of this.#listeners.splice(0)) resolve()
  }
}

/** The command line and a store, both with the same new namespace. */
export class Cli {
  readonly store: Store
  readonly namespace: string
  readonly env: NodeJS.ProcessEnv
  readonly #tableName: string
  readonly #file: string

  constructor(file: string, tableName: string, namespace: string) {
    this.#file = file
    this.#tableName = tableName
    this.namespace = namespace
    // Long, because the machine may be busy with other tests.
    const bounds = { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 }
    this.store = dynamodbStore({ tableName, namespace, clientConfig: localConfig(), ...bounds })
    this.env = {
      ...withoutAws(process.env),
      PATH: `${dirname(process.execPath)}:${process.env['PATH']}`,
      NODE_OPTIONS: '',
      NO_COLOR: '',
      ALONCE_TABLE: tableName,
      AWS_ENDPOINT_URL_DYNAMODB: String(localConfig().endpoint),
      AWS_REGION: 'us-east-1',
      AWS_ACCESS_KEY_ID: 'fake',
      AWS_SECRET_ACCESS_KEY: 'fake',
    }
  }

  start(...args: readonly string[]): Running {
    const before = args.indexOf('--')
    const own = before < 0 ? args : args.slice(0, before)
    const running = new Running(
      this.#file,
      [...own, '--namespace', this.namespace, ...(before < 0 ? [] : args.slice(before))],
      this.env,
    )
    started.push(running)
    return running
  }

  run(...args: readonly string[]): Promise<Ended> {
    return this.start(...args).ended()
  }

  async json<T>(...args: readonly string[]): Promise<T> {
    const { out, err } = await this.run(...args, '--json')
    if (out === '') throw new Error(err)
    return JSON.parse(out) as T
  }

  /** Writes a record directly into the table. */
  async write(key: string, record: AlonceRecord): Promise<void> {
    const { client } = await testTable()
    const Item = {
      ...address(this.namespace, key as RecordKey),
      ...encodeHead(record, record.kind === 'lock' ? lockRules : operationRules),
    }
    await client.send(new PutItemCommand({ TableName: this.#tableName, Item }))
  }
}

/** Polls until another process has made the condition true. */
export async function until(holds: () => Promise<boolean>): Promise<void> {
  const giveUpAt = Date.now() + PATIENCE_MS
  while (!(await holds())) {
    if (Date.now() > giveUpAt) throw new Error(`It never became true: ${holds}`)
    await delay(100)
  }
}

export async function newCli(namespace: string = randomUUID()): Promise<Cli> {
  const { tableName } = await testTable()
  return new Cli(PROGRAM, tableName, namespace)
}

export const FENCE = 1_700_000_000_001 as Fence
const head = { fence: FENCE, version: FENCE + 5 } as const

export const lockRecord = (parts: Partial<LockRecord> = {}): LockRecord => ({ kind: 'lock', ...head, ...parts })

/** An exclusively held lock. With a negative time, its lease has ended. */
export const heldFor = (ms: number, label?: string, owner: string = randomUUID()): LockRecord =>
  lockRecord({ holder: { owner, expiresAtMs: Date.now() + ms, label } })

export const onceRecord = (parts: Partial<OnceRecord> = {}): OnceRecord => ({
  kind: 'once',
  ...head,
  attempt: 1,
  checkpoints: {},
  epoch: 0,
  ...parts,
})

export const runningFor = (ms: number, parts: Partial<OnceRecord> = {}): OnceRecord =>
  onceRecord({ status: 'in-progress', owner: randomUUID(), expiresAtMs: Date.now() + ms, ...parts })

export const completedFor = (ms: number, text = '{"secret":1}'): OnceRecord =>
  onceRecord({
    status: 'completed',
    owner: randomUUID(),
    retainUntilMs: Date.now() + ms,
    result: { form: 'value', codec: 'json', body: new TextEncoder().encode(text) },
  })
