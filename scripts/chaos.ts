import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { Command, InvalidArgumentError, Option } from 'commander'
import { FAULTS, type FaultName } from './chaos/faults.ts'
import { perform } from './chaos/perform.ts'
import { PLANTS } from './chaos/plants.ts'
import { crashes, failovers, mixed, type Schedule } from './chaos/schedules.ts'

interface Options {
  readonly minutes?: number
  readonly seed?: number
  readonly members: string
  readonly faults?: readonly FaultName[]
  readonly kills?: number
  readonly stops?: number
  readonly plant?: string
  readonly plants?: boolean
  readonly mount: boolean
  readonly plot: string
}

const ALL_FAULTS = Object.keys(FAULTS) as FaultName[]
/** After a day records are purged, which the checks would take for a loss. */
const MAX_MINUTES = 1200

const whole = (least: number, most: number) => (text: string) => {
  if (/^\d+$/.test(text) && Number(text) >= least && Number(text) <= most) return Number(text)
  throw new InvalidArgumentError(`It must be a whole number from ${least} to ${most}.`)
}

const command = new Command('npm run chaos --')
  .description('Harms real members under load, and checks every answer. See docs/background/chaos.md.')
  .option('--minutes <n>', 'at least this long, and until each fault has had its turn (default: 1)', whole(0, MAX_MINUTES))
  .option('--seed <n>', 'repeat a schedule', whole(0, 2 ** 31))
  .addOption(new Option('--members <n>', 'how many').choices(['1', '3', '5']).default('3'))
  .addOption(new Option('--faults <names...>', 'only these').choices(ALL_FAULTS).conflicts(['kills', 'stops']))
  .option('--kills <n>', 'only kill the leader, so often', whole(1, 10_000))
  .addOption(new Option('--stops <n>', 'only stop the leader, so often').argParser(whole(1, 10_000)).conflicts('kills'))
  .addOption(new Option('--plant <name>', 'build a bug in, and succeed if it is found').choices(Object.keys(PLANTS)))
  .option('--plants', 'each of them in turn')
  .option('--no-mount', 'inject ENOSPC, even if a tmpfs could be mounted')
  .option('--plot <file>', 'where the plot goes', '.reports/chaos.svg')
const options = command.parse().opts<Options>()
const plant = PLANTS[options.plant ?? '']
const { kills, stops, plot, seed = randomInt(1_000_000), minutes = plant ? 5 : 1 } = options
const members = Number(options.members)

function schedule(): Schedule {
  if (members === 1) return kills ? crashes(kills) : command.error('One member needs --kills.')
  if (kills) return failovers('kill', kills)
  return stops ? failovers('stop', stops) : mixed(options.faults ?? plant?.faults ?? ALL_FAULTS, minutes)
}

function findsAllPlants(): boolean {
  const args = [...process.execArgv, ...process.argv.slice(1).filter((arg) => arg !== '--plants')]
  const names = Object.keys(PLANTS)
  const found = names.filter((name) => spawnSync(process.execPath, [...args, '--plant', name], { stdio: 'inherit' }).status === 0)
  console.log(`${found.length} of ${names.length} planted bugs were found.`)
  return found.length === names.length
}

// Failovers are timed on the real disk, and without proxies.
const hasProxies = !kills && !stops
const diskMegabytes = hasProxies && options.mount ? 16 + Math.ceil(minutes / 3) : undefined
const isGood = options.plants
  ? findsAllPlants()
  : await perform({ seed, members, schedule: schedule(), hasProxies, diskMegabytes, plant, plot })
process.stdout.write('', () => process.exit(isGood ? 0 : 1))
