/** `npm run demo`: sends payments to worker processes while it injects faults, and counts the charges. See `--help`. */
import { randomInt } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { JAVA_MISSING, javaVersion } from '../scripts/dynamodb-local.ts'
import { type DemoArguments, HELP, parseArguments, WrongArguments } from './arguments.ts'
import { clearAws, openBackend, TIMING } from './backend.ts'
import { Clients } from './clients.ts'
import { newCounts } from './counts.ts'
import { FaultInjector, type PaymentsRun } from './faults.ts'
import type { WorkerSetup } from './messages.ts'
import type { Network } from './network.ts'
import { runOrders } from './orders.ts'
import { type Charge, readJournal, startPaymentProvider } from './payment-provider.ts'
import { planPayments } from './plan.ts'
import { type OutputMode, Progress } from './progress.ts'
import { Random } from './random.ts'
import { reportOf } from './report.ts'
import { ScriptedFaults } from './scenario.ts'
import { runSettlement } from './settlement.ts'
import { type AccountsResult, isClean, type Summary, summarize } from './summary.ts'
import { entryLine, Timeline } from './timeline.ts'
import { type Worker, Workers } from './workers.ts'

const WORKERS = 5
const PROVIDER_TIMEOUT_MS = 800
/** How long the workers may take to finish after the last answer. */
const SETTLE_TIMEOUT_MS = 30_000

process.exitCode = await main(process.argv.slice(2))

/** @returns the exit status */
async function main(argv: readonly string[]): Promise<number> {
  let args: DemoArguments | undefined
  try {
    args = parseArguments(argv, () => randomInt(1_000_000))
  } catch (error) {
    if (!(error instanceof WrongArguments)) throw error
    console.error(`${error.message}\n\nnpm run demo -- --help lists the arguments.`)
    return 2
  }
  if (!args) {
    console.log(HELP)
    return 0
  }
  if (args.store === 'dynamodb-local' && javaVersion() === undefined) {
    console.error(JAVA_MISSING)
    return 1
  }
  clearAws(process.env)
  exitWhenStopped()
  const { summary, report } = await runDemo(args, args.json ? 'silent' : process.stdout.isTTY ? 'live' : 'lines')
  console.log(args.json ? JSON.stringify(summary, null, 2) : report)
  return isClean(summary) ? 0 : 1
}

/** The demo's story, from the plan to the report. */
async function runDemo(args: DemoArguments, mode: OutputMode): Promise<{ readonly summary: Summary; readonly report: string }> {
  const startedAt = performance.now()
  await using resources = new AsyncDisposableStack()
  const timing = TIMING[args.store]
  const progress = new Progress(mode)
  const timeline = new Timeline((entry) => {
    if (entry.importance === 'notable') progress.print(entryLine(entry))
  })
  const plan = planPayments({ ...args, freezeMs: timing.freezeMs })
  const run = { plan, timeline, counts: newCounts(), random: new Random(args.seed + 1) }
  const faults = new FaultInjector(run)
  const scriptedFaults = new ScriptedFaults()
  const network: Network = (request, forward) => scriptedFaults.network(request, () => faults.network(request, forward))
  const journal = newJournal(resources)

  const setup = await progress.step('Start the store and the payment provider', () =>
    startServers({ args, run, network, journal, resources }),
  )
  const clients = new Clients({ ...run, ...timing, faults })
  const workers = new Workers({ setup, onEvent: clients.onEvent })
  closeAtEnd(resources, () => workers.close())
  await progress.step(`Start ${WORKERS} workers`, () => workers.start(WORKERS))
  const sending = `Send ${args.payments} payments and inject faults, seed ${args.seed}`
  await progress.step(sending, () => clients.sendAll(workers, (answered) => progress.retitle(`${sending}: ${answered} answered`)))
  const settled = await progress.step('Wait until all workers have finished', () => workers.settled(SETTLE_TIMEOUT_MS))
  const accounts = await runAccounts(setup, { progress, faults: scriptedFaults, resources })

  const { unanswered, contradicted, repeated } = clients
  const summary = summarize({
    args,
    plan,
    charges: readJournal(journal),
    observed: {
      durationMs: Math.round(performance.now() - startedAt),
      workers: workers.started,
      counts: run.counts,
      faultsInjected: faults.injected.size,
      ...{ unanswered, contradicted, repeated, settled, accounts },
    },
  })
  return { summary, report: reportOf(summary, plan.payments, timeline) }
}

interface ServerOptions {
  readonly args: DemoArguments
  readonly run: PaymentsRun
  readonly network: Network
  readonly journal: string
  readonly resources: AsyncDisposableStack
}

async function startServers({ args, run, network, journal, resources }: ServerOptions): Promise<WorkerSetup> {
  const { store } = resources.adopt(await openBackend(args.store, network), (backend) => backend.close())
  const charged = new Set<string>()
  const onCharge = ({ paymentId, chargeId }: Charge): void => {
    const again = charged.has(paymentId)
    charged.add(paymentId)
    const text = `${again ? 'CHARGED AGAIN' : 'charged'}: ${chargeId}`
    run.timeline.add({ payment: paymentId, worker: '', text, importance: again ? 'notable' : 'normal' })
  }
  const options = { journal, network, declined: run.plan.declined, onCharge }
  const { url } = resources.adopt(await startPaymentProvider(options), (provider) => provider.close())
  const { leaseMs } = TIMING[args.store]
  return { store, providerUrl: url, providerTimeoutMs: PROVIDER_TIMEOUT_MS, leaseMs, unprotected: args.unprotected }
}

interface AccountsOptions {
  readonly progress: Progress
  readonly faults: ScriptedFaults
  readonly resources: AsyncDisposableStack
}

/** Runs `functions/orders` and `functions/settlement`, which need DynamoDB. @returns `undefined` on SQLite */
async function runAccounts(
  setup: WorkerSetup,
  { progress, faults, resources }: AccountsOptions,
): Promise<AccountsResult | undefined> {
  const { store } = setup
  if (store.kind === 'sqlite') return undefined
  // Loaded only here, because it loads the AWS SDK.
  const { Accounts } = await import('./accounts.ts')
  const accounts = resources.adopt(new Accounts(store.directEndpoint), (table) => table.close())
  const workers: Worker[] = []
  closeAtEnd(resources, () => {
    for (const worker of workers) worker.kill()
  })
  const print = (line: string): void => progress.print(line)
  const freezeMs = TIMING[store.kind].freezeMs.high
  const scenario = { setup: { ...setup, store }, accounts, faults, workers, print, freezeMs }
  return progress.step('Book orders from a queue, and run a nightly settlement', async () => {
    await accounts.create()
    const [orders, settlement] = await Promise.all([runOrders(scenario), runSettlement(scenario)])
    return { orders, settlement }
  })
}

function newJournal(resources: AsyncDisposableStack): string {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-demo-'))
  closeAtEnd(resources, () => rmSync(folder, { recursive: true, force: true }))
  const journal = join(folder, 'journal.jsonl')
  writeFileSync(journal, '')
  return journal
}

/** Also closes when the demo is interrupted: frozen workers would stay forever. `close` may run twice. */
function closeAtEnd(resources: AsyncDisposableStack, close: () => void): void {
  process.once('exit', close)
  resources.defer(close)
}

function exitWhenStopped(): void {
  // Interrupted, the live output would leave the cursor hidden.
  process.once('exit', () => {
    if (process.stdout.isTTY) writeSync(process.stdout.fd, '\u001B[?25h')
  })
  // The reader of a pipe has gone, as after `| head`.
  process.stdout.on('error', () => process.exit(1))
  process.on('SIGINT', () => process.exit(130))
  process.on('SIGTERM', () => process.exit(143))
}
