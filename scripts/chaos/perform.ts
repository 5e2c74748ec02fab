import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { inspect } from 'node:util'
import { Violation } from '../../test/simulation/violation.ts'
import { freePort } from '../dynamodb-local.ts'
import { buildProgram } from './build.ts'
import { Cluster } from './cluster.ts'
import { Crowd } from './crowd.ts'
import { History } from './history.ts'
import { Journal } from './journal.ts'
import type { Plant } from './plants.ts'
import { Run } from './run.ts'
import { recovered, type Stage } from './scene.ts'
import type { Schedule } from './schedules.ts'

export interface Plan {
  readonly seed: number
  readonly members: number
  readonly schedule: Schedule
  readonly hasProxies: boolean
  readonly diskMegabytes: number | undefined
  readonly plant: Plant | undefined
  readonly plot: string
}

/** One run, with its summary. True if it has found what it should: nothing, or the plant. The process must end after it. */
export async function perform(plan: Plan): Promise<boolean> {
  const stage = await prepare(plan)
  const { run, cluster, crowd } = stage
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.on(signal, () => run.end(new Violation(`Interrupted by ${signal}`)))
  process.on('uncaughtException', (error) => run.end(error))
  const stopProgress = showProgress(stage)
  const lines: string[] = []
  const play = async (): Promise<void> => {
    lines.push(...(await plan.schedule(stage)))
    await recovered(stage)
    await crowd.audit()
    lines.push(`All ${stage.history.keys.length} records were read again at the end.`)
  }
  play().then(
    () => run.end(),
    (error) => run.end(error),
  )
  const anomaly = await run.ended
  stopProgress()
  await cluster.killAll()
  for (const { volume } of cluster.machines) volume.unmount()
  mkdirSync(dirname(plan.plot), { recursive: true })
  writeFileSync(plan.plot, crowd.timeline.plot(`What the clients saw, seed ${run.seed}`))
  console.log([...summary(stage), ...lines, `Plot: ${plan.plot}`].join('\n'))
  return judge(run, anomaly, plan.plant)
}

async function prepare({ seed, members, hasProxies, diskMegabytes, plant }: Plan): Promise<Stage> {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-chaos-'))
  console.log(`Seed ${seed}, in ${folder}`)
  const program = await buildProgram(folder, plant?.edits ?? [])
  const journal = join(folder, 'journal.txt')
  const ports = await Promise.all(Array.from({ length: (members + 1) * (hasProxies ? 2 : 1) }, () => freePort()))
  const proxyPorts = ports.splice(members + 1)
  const run = new Run(folder, seed)
  const history = new History(new Journal(journal))
  const cluster = new Cluster(run, { program, journal, ports, proxyPorts, diskMegabytes })
  return { run, history, cluster, crowd: new Crowd(run, history, cluster.addresses) }
}

function showProgress({ run, crowd: { timeline } }: Stage): () => void {
  const { isTTY } = process.stderr
  const [erase, end] = isTTY ? ['\r\x1b[K', ''] : ['', '\n']
  const show = (): void => {
    const { answered, failed, faults } = timeline
    const line = `${answered} calls answered, ${failed} failed, fault ${faults.length}: ${faults.at(-1)?.name ?? 'founding'}`
    process.stderr.write(`${erase}${Math.round(run.now / 1000)} s: ${line}${end}`)
  }
  const timer = setInterval(show, isTTY ? 500 : 30_000)
  return () => {
    clearInterval(timer)
    process.stderr.write(erase)
  }
}

function summary({ run, history, crowd: { timeline, beliefs } }: Stage): readonly string[] {
  const faults = [...Map.groupBy(timeline.faults, ({ name }) => name)].map(([name, { length }]) => `${length} ${name}`)
  return [
    `${timeline.faults.length} faults in ${Math.round(run.now / 1000)} s: ${faults.join(', ') || 'none'}.`,
    `Clients: ${timeline.answered} calls answered, ${timeline.failed} failed.`,
    `Checked: every answer, ${history.commands} commands in the log, ${beliefs.holds} holds, ${beliefs.payments} payments.`,
  ]
}

function judge({ folder, seed }: Run, anomaly: unknown, plant: Plant | undefined): boolean {
  const text = anomaly instanceof Violation ? anomaly.message : inspect(anomaly)
  const isGood = plant ? plant.shows.test(text) : anomaly === undefined
  console.log(anomaly === undefined ? 'No anomaly.' : `ANOMALY. ${text}`)
  if (plant) console.log(`${isGood ? 'Found' : 'NOT FOUND'}: ${plant.what}.\n`)
  if (isGood) rmSync(folder, { recursive: true, force: true })
  else console.log(`log.txt, journal.txt and the members' files are in ${folder}. --seed ${seed} repeats the schedule.`)
  return isGood
}
