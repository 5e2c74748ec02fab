import { Command, CommanderError, Option } from 'commander'
import { isAlonceError } from '../errors.ts'
import type { RecordKey } from '../records/record.ts'
import { DAY_MS, MAX_RETAIN_MS } from '../records/time.ts'
import { createTable, doctor, findPowertoolsRecord, purge } from './doctor.ts'
import { countOption, durationOption, errorLine, printable } from './format.ts'
import { get, watch } from './get-and-watch.ts'
import { type CliHost, STATUS, UsageError } from './host.ts'
import { admit, breakLock, forgetOperation, raiseFences, retryOperation, settleOperation } from './interventions.ts'
import { recordKeyOf } from './key-arguments.ts'
import { ls } from './ls.ts'
import { addMembers, addServer } from './raft/commands.ts'
import { STATES } from './record-view.ts'
import { run } from './run.ts'
import { type ActionOf, Session } from './session.ts'

const SECOND = 1000

/** Runs a command line. Never throws. @returns the exit status */
export async function alonce(args: readonly string[], host: CliHost): Promise<number> {
  let status: number = STATUS.done
  const own = args.slice(0, args.includes('--') ? args.indexOf('--') : undefined)
  // What can't be parsed has to be reported too.
  const json = own.includes('--json')
  const program = programOf(host, json, (command) => async (...given) => {
    if (!Map.prototype.getOrInsert) throw new UsageError(`This is Node ${host.versions.node}. Take 26 or later.`)
    // The last argument is commander's own command, with all arguments and options.
    const parsed = given.at(-1) as Command
    await using session = new Session(host, parsed.optsWithGlobals())
    status = await command(session, parsed)
  })
  try {
    refuseDroppedOptions(program, own)
    refuseBareCommand(program, own, own.length < args.length)
    await program.parseAsync(args, { from: 'user' })
    return status
  } catch (error) {
    return failure(error, host, json)
  }
}

const optionsOf = ({ options, commands }: Command): readonly Option[] => [...options, ...commands.flatMap(optionsOf)]

/** After an empty variable, commander takes `--fence=7` for the reason. Of three stores or members, it takes the last. */
function refuseDroppedOptions(program: Command, args: readonly string[]): void {
  for (const { long, variadic } of optionsOf(program).filter(({ required }) => required)) {
    const apart = args.flatMap((word, at) => (word === long ? [args[at + 1] ?? '--'] : []))
    const joined = args.filter((word) => word.startsWith(`${long}=`)).map((word) => word.slice(`${long}=`.length))
    if (apart.some((value) => value.startsWith('--')))
      throw new UsageError(`${long} has no value. If its value begins with --, write ${long}=VALUE.`)
    if (!variadic && new Set([...apart, ...joined]).size > 1) throw new UsageError(`${long} is given twice. Give it one value.`)
  }
}

/** Before commander sees them: it would take the command's options for ours, and end with 0 for `psql -h`. */
function refuseBareCommand(program: Command, args: readonly string[], hasDashes: boolean): void {
  const options = [...program.options, ...(program.commands.find((command) => command.name() === 'run')?.options ?? [])]
  const isValue = (at: number): boolean => options.some(({ long, required }) => required && long === args[at - 1])
  const [name, lock, command] = args.filter((word, at) => !word.startsWith('-') && !isValue(at))
  if (name === 'run' && lock === '') throw new UsageError('The lock’s name is empty. Is a variable not set?')
  if (name === 'run' && (command !== undefined || (hasDashes && !lock)))
    throw new UsageError('Put -- between the lock and the command: alonce run <lock> -- <command...>')
}

function programOf({ out, err, versions }: CliHost, json: boolean, action: ActionOf): Command {
  const program = new Command('alonce')
    .description('Show locks and operations, decide about stuck ones, run commands under a lock, and run a server.')
    // Without -V: a key that begins so would print the version, and end with status 0.
    .version(versions.alonce, '--version')
    .option('--store <url>', 'postgres://…, redis://…, sqlite:./file, raft://host, dynamodb://table (default: $ALONCE_URL)')
    .option('--table <name>', 'instead: name or ARN of a DynamoDB table (default: $ALONCE_TABLE)')
    .option('--namespace <name>', 'the application’s namespace in the table (default: "default")')
    .option('--region <name>', 'AWS region (default: from the environment)')
    .option('--endpoint <url>', 'URL of DynamoDB (default: $AWS_ENDPOINT_URL_DYNAMODB, $AWS_ENDPOINT_URL, or AWS)')
    .option('--json', 'print one JSON object per line')
    .option('--no-color', 'print no colors, as with NO_COLOR')
    .configureHelp({ showGlobalOptions: true })
    .configureOutput({
      writeOut: (text) => out.write(text),
      writeErr: (text) => err.write(text),
      outputError: (said, write) => {
        // It repeats the arguments that it does not know, and a URL may have a password.
        const text = said.replace(/:\/\/.*/g, '://…')
        write(json ? errorLine('USAGE', text.replace(/^error: /, '').trim()) : text)
      },
    })
    .exitOverride()
  for (const add of [addLs, addGetAndWatch, addInterventions, addRun, addDoctor, addServer, addMembers]) add(program, action)
  return program
}

function duration(
  flags: string,
  description: string,
  [min, byDefault, max = DAY_MS]: readonly [number, string, number?],
): Option {
  const parse = durationOption(min, max)
  return new Option(flags, description).argParser(parse).default(parse(byDefault), byDefault)
}

function addLs(program: Command, action: ActionOf): void {
  program
    .command('ls [name]')
    .description('list locks and operations that are held, running, expired or stuck, or those whose names begin with <name>')
    .addOption(new Option('--kind <kind>', 'only locks, or only operations').choices(['lock', 'once']))
    .addOption(new Option('--state <states...>', 'records in these states instead').choices(STATES))
    .addOption(new Option('--all', 'records in all states').conflicts('state'))
    .option('--limit <count>', 'maximum number of records to show', countOption(1, 1000), 100)
    .option('--scan-limit <count>', 'maximum number of items to read', countOption(1, 1_000_000_000_000), 10_000)
    .option('--from <position>', 'continue an earlier list')
    .option('--wide', 'do not shorten long texts')
    .action(action((session, parsed) => ls(session, parsed.processedArgs[0] as string | undefined, parsed.opts())))
}

function addGetAndWatch(program: Command, action: ActionOf): void {
  withKeyOptions(program.command('get <record> [key]'))
    .description('show a record')
    .action(action((session, parsed) => get(session, keyOf(parsed))))
  withKeyOptions(program.command('watch <record> [key]'))
    .description('show the changes of a record')
    .addOption(duration('--interval <duration>', 'time between two reads', [100, '2s']))
    .option('--renewals', 'show renewals as well')
    .action(action((session, parsed) => watch(session, keyOf(parsed), parsed.opts())))
}

const withKeyOptions = (command: Command): Command =>
  command
    .option('--scope <scope>', 'scope of the operation’s key')
    .option('--key-json', 'read key and scope as JSON: 7 is a number, \'"7"\' is a text')

function keyOf(parsed: Command): RecordKey {
  const [record, key] = parsed.processedArgs as [string, string | undefined]
  const { scope, keyJson } = parsed.opts<{ scope?: string; keyJson?: boolean }>()
  return recordKeyOf({ record, key, scope, asJson: keyJson === true })
}

const withAuditOptions = (command: Command): Command =>
  command
    .requiredOption('--reason <text>', 'the reason, which is stored in the record')
    .option('--by <name>', 'your name, which is stored in the record (default: user and host)')
    .option(
      '--fence <fence>',
      'change the record only if it has this fence (default: its current one)',
      countOption(0, Number.MAX_SAFE_INTEGER),
    )
    .option('--yes', 'do not ask for confirmation')

function addInterventions(program: Command, action: ActionOf): void {
  withAuditOptions(program.command('break <lock>'))
    .description('take a lock away from its holder')
    .action(action((session, parsed) => breakLock(session, parsed.processedArgs[0] as string, parsed.opts())))
  withAuditOptions(withKeyOptions(program.command('forget <operation> [key]')))
    .description('clear an operation’s record: it can run again, as a new one with new downstream keys')
    .option('--completed', 'with --yes: forget it although it has a result; one that is stuck is refused')
    .option('--running', 'forget it even while it runs: the next call runs beside it')
    .action(action((session, parsed) => forgetOperation(session, keyOf(parsed), parsed.opts())))
  withAuditOptions(withKeyOptions(program.command('retry <operation> [key]')))
    .description('let a stuck operation run again, with its checkpoints and the same downstream keys')
    .action(action((session, parsed) => retryOperation(session, keyOf(parsed), parsed.opts())))
  withAuditOptions(withKeyOptions(program.command('settle <operation> [key]')))
    .description('complete a stuck or failed operation by hand: it does not run again')
    .option('--result <json>', 'what every call gets: JSON, or undefined')
    .option('--error <json>', 'or what every call throws, such as {"name":"CardDeclined"}')
    .option('--again', 'correct the result of one that is settled, or replace a stored error')
    .option('--retain <duration>', 'how long calls get it (default: as long as the store can)', (text) =>
      text === 'Infinity' ? Infinity : durationOption(SECOND, MAX_RETAIN_MS)(text),
    )
    .action(action((session, parsed) => settleOperation(session, keyOf(parsed), parsed.opts())))
}

function addRun(program: Command, action: ActionOf): void {
  program
    .command('run <lock> <command...>')
    .usage('[options] <lock> -- <command...>')
    .description('hold a lock while a command runs, and stop the command if the lock is lost')
    .addOption(duration('--wait <duration>', 'how long to wait for the lock', [0, '0s']))
    .addOption(duration('--lease <duration>', 'how long the lock stays held if this machine dies', [3 * SECOND, '30s']))
    .addOption(duration('--grace <duration>', 'time from SIGTERM to SIGKILL when the command must stop', [0, '10s']))
    .addOption(
      new Option('--on-held <action>', 'if the lock is held, end with status 3 (fail) or 0 (skip)')
        .choices(['fail', 'skip'])
        .default('fail'),
    )
    .option('--fair', 'wait in the order of arrival')
    .option('--label <text>', 'name of the holder, for people (default: this host and process)')
    .action(
      action((session, parsed) => {
        const [lock, [name = '', ...args]] = parsed.processedArgs as [string, string[]]
        return run(session, { lock, command: name, args, options: parsed.opts() })
      }),
    )
}

function addDoctor(program: Command, action: ActionOf): void {
  program
    .command('powertools <payload>')
    .description('before a change from Powertools: look for a request that it has handled, in its table (--table)')
    .requiredOption('--key-prefix <text>', 'as for powertoolsReader: the old keyPrefix, or the name of the old function')
    .option('--payload-json', 'read the payload as JSON: what eventKeyJmesPath selected')
    .option('--hash-function <name>', 'the old hashFunction (default: md5)')
    .option('--key-attr <name>', 'the old keyAttr (default: id)')
    .option('--sort-key-attr <name>', 'the old sortKeyAttr')
    .option('--static-pk-value <text>', 'the old staticPkValue')
    .option('--status-attr <name>', 'the old statusAttr (default: status)')
    .option('--expiry-attr <name>', 'the old expiryAttr (default: expiration)')
    .action(action((session, parsed) => findPowertoolsRecord(session, parsed.processedArgs[0] as string, parsed.opts())))
  program
    .command('fences')
    .description('repair a table that was restored from a backup')
    .command('raise')
    .description('raise all fences above every one that was ever granted')
    .option('--yes', 'do not ask for confirmation')
    .action(action((session, parsed) => raiseFences(session, parsed.opts())))
  program
    .command('admit')
    .description('give its vote back to a member of a quorum that has lost its data')
    .option('--page-rows <count>', 'rows to read at a time: fewer for large results (default: 20)', countOption(1, 1000))
    .option('--yes', 'do not ask for confirmation')
    .action(action((session, parsed) => admit(session, parsed.opts())))
  program.command('doctor').description('check the store, the permissions and the clock').action(action(doctor))
  program
    .command('table')
    .description('create the store’s table')
    .command('create')
    .description('create the table: in PostgreSQL, or in DynamoDB for development')
    .option('--print', 'print the statements for a migration instead')
    .action(action((session, parsed) => createTable(session, parsed.opts())))
  program
    .command('purge')
    .description('delete old records now: the store does it as it goes, a few at a time')
    .action(action(purge))
}

/** The library's errors name its options. People at a terminal have flags. */
const FLAGS: { readonly [option: string]: string } = {
  url: '--store',
  servers: '--store',
  data: '--data',
  name: '--name',
  address: '--address',
  members: '--members',
  join: '--join',
  tls: '--tls-cert, --tls-key, --tls-ca',
  electionTimeoutMs: '--election-timeout-ms',
  listen: '--listen',
  insecure: '--insecure',
  secret: 'ALONCE_SECRET',
  clientSecret: 'ALONCE_CLIENT_SECRET',
  tableName: '--table',
  namespace: '--namespace',
  clientConfig: '--region',
  waitMs: '--wait',
  leaseMs: '--lease',
  label: '--label',
  hashFunction: '--hash-function',
  keyAttr: '--key-attr',
  sortKeyAttr: '--sort-key-attr',
  statusAttr: '--status-attr',
  expiryAttr: '--expiry-attr',
  staticPkValue: '--static-pk-value',
}

function messageOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  if (!isAlonceError(error)) return error.message
  return error.message.replace(/(?<!parameter )"(\w+)"/g, (quoted, option: string) =>
    Object.hasOwn(FLAGS, option) ? `${FLAGS[option]}` : quoted,
  )
}

function failure(error: unknown, { err, env }: CliHost, json: boolean): number {
  if (error instanceof CommanderError) return error.exitCode === 0 ? STATUS.done : STATUS.usage
  const usage =
    error instanceof UsageError ||
    isAlonceError(error, 'CONFIG_INVALID') ||
    isAlonceError(error, 'KEY_INVALID') ||
    isAlonceError(error, 'KEY_MISSING')
  const code = isAlonceError(error) ? error.code : usage ? 'USAGE' : 'UNEXPECTED'
  // An error may repeat an argument, and a URL in the wrong place may have a password.
  const message = messageOf(error).replace(/:\/\/\S*@/g, '://…@')
  err.write(json ? errorLine(code, message) : `alonce: ${printable(message)} (${code})\n`)
  if (env['ALONCE_DEBUG'] && error instanceof Error)
    err.write(`${error.stack}\n${error.cause instanceof Error ? `caused by ${error.cause.stack}\n` : ''}`)
  return usage ? STATUS.usage : STATUS.failed
}
