import type { Command } from 'commander'
import { configInvalid } from '../errors.ts'
import type { RecordKey } from '../records/record.ts'
import { type Address, addressOf, type RaftAddress } from '../stores/address.ts'
import type { Backend } from './backend.ts'
import { errorLine, jsonLine, paintWith, printable, type Terminal } from './format.ts'
import { type CliHost, STATUS, UsageError } from './host.ts'

/** Options of every command. */
export interface CommonOptions {
  /** A URL. */
  readonly store?: string | undefined
  readonly table?: string | undefined
  readonly namespace?: string | undefined
  readonly region?: string | undefined
  readonly endpoint?: string | undefined
  readonly json?: boolean | undefined
  /** `false` with `--no-color`. */
  readonly color: boolean
}

type DynamoDBModule = typeof import('./dynamodb/backend.ts')

export interface TableOptions {
  readonly tableName: string
  readonly namespace: string
  readonly region: string | undefined
  readonly endpoint: string | undefined
}

export const TABLE_OPTIONS = ['table', 'namespace', 'region', 'endpoint'] as const

/** One run of a command: opens the store, and prints the output. */
export class Session {
  readonly host: CliHost
  readonly options: CommonOptions
  readonly terminal: Terminal
  #backend: Promise<Backend> | undefined

  constructor(host: CliHost, options: CommonOptions) {
    this.host = host
    this.options = options
    const { env, out } = host
    const paint = paintWith(options.color && out.isTTY && !env['NO_COLOR'] && env['TERM'] !== 'dumb')
    this.terminal = { paint, width: out.isTTY ? out.columns : undefined }
  }

  get json(): boolean {
    return this.options.json === true
  }

  /** Prints the result: the text, or with `--json` the value. */
  print(value: object, text: string): void {
    this.host.out.write(this.json ? `${jsonLine(value)}\n` : text)
  }

  /** Prints a remark to standard error, so that a pipe gets only the result. */
  note(text: string): void {
    this.host.err.write(`alonce: ${printable(text)}\n`)
  }

  /** Asks, and says so if the answer is no. @throws UsageError without a terminal */
  async confirm(question: string): Promise<boolean> {
    if (!this.host.ask) throw new UsageError('There is no terminal to confirm it. Add --yes.')
    const isYes = /^y(es)?$/i.test((await this.host.ask(`${question} [y/N] `)).trim())
    if (!isYes) this.note('Nothing was changed.')
    return isYes
  }

  /** A line of a server's log. */
  log(value: object, text: string): void {
    if (this.json) this.host.err.write(`${jsonLine(value)}\n`)
    else this.note(text)
  }

  /** Prints why the command has not done what was asked, with `--json` as an error. */
  refuse(code: string, reason: string): void {
    if (this.json) this.host.err.write(errorLine(code, reason))
    else this.note(reason)
  }

  /** Prints why there is nothing to show or to change. @returns the exit status */
  nothing(reason: string): number {
    this.refuse('NOTHING', reason)
    return STATUS.nothing
  }

  noRecord(key: RecordKey, { description }: Backend): number {
    const spelling = key.startsWith('lock/')
      ? 'A part that is not a string begins with "=": account/=7. A slash within a part is %2F.'
      : 'If the operation has a scope, add --scope. If its key is not a string, add --key-json.'
    return this.nothing(
      `There is no record ${key} in ${description}. It was never used, it has expired and was deleted, or it has another key. ${spelling}`,
    )
  }

  /** `byDefault`: the URL to take where nothing names a store. */
  open(byDefault?: () => string): Promise<Backend> {
    this.#backend ??= this.#open(byDefault)
    return this.#backend
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Why it could not be opened has been reported.
    const backend = await this.#backend?.catch(() => undefined)
    await backend?.close?.()
  }

  async #open(byDefault: (() => string) | undefined): Promise<Backend> {
    // An empty variable is what a deployment makes of a missing value: it does not ask for the default.
    const isNamed = (this.options.table ?? this.host.env['ALONCE_TABLE'] ?? this.host.env['ALONCE_URL']) !== undefined
    if (this.options.table !== undefined && this.host.env['ALONCE_URL']?.startsWith('postgres'))
      this.note('--table names a DynamoDB table, so ALONCE_URL is not used. For a table of PostgreSQL, write ?table= in the URL.')
    const url = this.#url ?? (isNamed ? undefined : byDefault?.())
    return url === undefined ? this.#openTable(this.tableOptions()) : this.#openUrl(addressOf(url))
  }

  /** `undefined`: the store is a DynamoDB table, or nothing names one. */
  get #url(): string | undefined {
    const { store, table } = this.options
    const { ALONCE_URL, ALONCE_TABLE } = this.host.env
    if (store !== undefined && table !== undefined) throw new UsageError('--store and --table name two stores. Give one of them.')
    if (store !== undefined || table !== undefined) return store
    if (ALONCE_URL && ALONCE_TABLE)
      throw new UsageError('ALONCE_URL and ALONCE_TABLE are both set. Choose a store with --store or --table.')
    return ALONCE_URL || undefined
  }

  /** An unset variable must not stand for the default, which is production. */
  get #filled(): Session['options'] {
    const empty = (['namespace', 'region', 'endpoint'] as const).find((name) => this.options[name] === '')
    if (empty) throw new UsageError(`--${empty} is empty. Give it a value, or leave it out.`)
    return this.options
  }

  get #tableName(): string | undefined {
    return this.options.table ?? (this.host.env['ALONCE_TABLE'] || undefined)
  }

  /** The server that a command is for: by default the one that `alonce serve` starts in this environment. */
  serverAddress(): RaftAddress {
    this.refuseOptions(TABLE_OPTIONS, 'name the server with --store raft://host:7420')
    const { ALONCE_ADDRESS, ALONCE_MEMBERS, ALONCE_LISTEN, ALONCE_SECRET, ALONCE_TLS_CA } = this.host.env
    const own = ALONCE_ADDRESS || ALONCE_MEMBERS || ALONCE_LISTEN || '127.0.0.1'
    const address = addressOf(this.#url ?? `${ALONCE_TLS_CA ? 'rafts' : 'raft'}://${own}`)
    if (address.kind === 'raft') {
      const { secret = ALONCE_SECRET || undefined, caFile = ALONCE_TLS_CA || undefined } = address
      return { ...address, secret, caFile }
    }
    throw new UsageError(`This command is for alonce serve, not for ${address.name}. Name the server: --store raft://host:7420`)
  }

  /** All commands share these options. One that ignored them would work on another store than it was told to. */
  refuseOptions(options: readonly (keyof CommonOptions)[], remedy: string): void {
    const stray = options.find((name) => this.options[name] !== undefined)
    if (stray) throw new UsageError(`--${stray} is not for this command: ${remedy}.`)
  }

  tableOptions(): TableOptions {
    const { namespace = 'default', region, endpoint } = this.#filled
    const tableName = this.#tableName
    if (tableName !== undefined) return { tableName, namespace, region, endpoint }
    throw configInvalid(
      '--store',
      'is missing: name a store, such as postgres://… or raft://127.0.0.1:7420, or set ALONCE_URL. For a DynamoDB table, give --table or set ALONCE_TABLE.',
    )
  }

  async #openUrl(address: Address): Promise<Backend> {
    const { namespace, region, endpoint } = this.#filled
    if (namespace ?? region ?? endpoint)
      throw new UsageError(
        '--namespace, --region and --endpoint belong to --table. In a URL they are parameters: dynamodb://table?region=…',
      )
    if (address.kind === 'dynamodb') return this.#openTable({ ...address, namespace: address.namespace ?? 'default' })
    if (address.kind === 'memory')
      throw new UsageError('The store "memory:" is inside the process that uses it. No other process sees it.')
    if (address.kind === 'raft') return (await import('./raft/backend.ts')).openRaft(this.serverAddress())
    const { openRows } = await import('./rows/open.ts')
    return openRows(address)
  }

  async #openTable(options: TableOptions): Promise<Backend> {
    const { openDynamoDB } = await this.#loadDynamoDB()
    return openDynamoDB(options)
  }

  async #loadDynamoDB(): Promise<DynamoDBModule> {
    try {
      return await import('./dynamodb/backend.ts')
    } catch (cause) {
      if ((cause as { code?: unknown }).code !== 'ERR_MODULE_NOT_FOUND') throw cause
      const missing = /'(@aws-sdk\/[\w-]+)/.exec(String((cause as Error).message))?.[1] ?? '@aws-sdk/client-dynamodb'
      throw configInvalid('--table', `is a DynamoDB table, and the AWS SDK is not installed here. Run: npm install ${missing}`)
    }
  }
}

/** Makes a commander action of a function that returns an exit status. */
export type ActionOf = (command: (session: Session, parsed: Command) => Promise<number>) => (...given: unknown[]) => Promise<void>
