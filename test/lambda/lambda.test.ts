import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { Deployment } from '../../dev/lambda/environment.ts'
import { LambdaFunction } from '../../dev/lambda/lambda.ts'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'

/** Tests `dev/lambda/`, which runs AWS's runtime client as Lambda does. */
const HANDLER = `
import { existsSync, writeFileSync } from 'node:fs'
let runs = 0, active = 0, peak = 0
export const handler = async ({ waitMs = 0, until, hang, exit, fail }, context) => {
  runs++
  peak = Math.max(peak, ++active)
  await new Promise((resolve) => setTimeout(resolve, waitMs))
  if (until) writeFileSync(until + '.awaited', '')
  while (until && !existsSync(until)) await new Promise((resolve) => setTimeout(resolve, 10))
  active--
  if (exit) process.exit(1)
  if (fail) throw new TypeError('refused')
  if (hang) await new Promise((resolve) => setTimeout(resolve, 1e6))
  return { runs, peak, process: process.pid, request: context.awsRequestId, leftMs: context.getRemainingTimeInMillis() }
}
`
/** Of functions that end by themselves. */
const TIMEOUT_MS = 60_000

interface Result {
  readonly runs: number
  readonly peak: number
  readonly process: number
  readonly request: string
  readonly leftMs: number
}

const taskRoot = mkdtempSync(join(tmpdir(), 'alonce-lambda-'))
const functions: LambdaFunction[] = []

beforeAll(() => {
  writeFileSync(join(taskRoot, 'index.mjs'), HANDLER)
  runtimeClient()
})
afterAll(async () => {
  await Promise.all(functions.map((one) => one.stop()))
  rmSync(taskRoot, { recursive: true, force: true })
})

function deploy(settings: Partial<Deployment> = {}): LambdaFunction {
  const one = new LambdaFunction({ name: 'stage', taskRoot, timeoutMs: TIMEOUT_MS, environments: 1, ...settings })
  functions.push(one)
  return one
}

async function resultOf(one: LambdaFunction, event: object): Promise<Result> {
  const outcome = await one.invoke(event)
  if (outcome.kind !== 'returned') throw new Error(JSON.stringify(outcome))
  return outcome.value as Result
}

describe.concurrent('simulated Lambda', () => {
  test('an environment keeps its process between invocations, and knows the remaining time', async () => {
    const one = deploy()
    const [first, second] = [await resultOf(one, {}), await resultOf(one, {})]
    expect(second).toMatchObject({ runs: 2, process: first.process })
    expect(second.request).not.toBe(first.request)
    expect(first.leftMs).toBeGreaterThan(TIMEOUT_MS / 2)
    expect(first.leftMs).toBeLessThanOrEqual(TIMEOUT_MS)
  })

  test('an error of the handler is an outcome, and its environment continues', async () => {
    const one = deploy()
    const { process } = await resultOf(one, {})
    expect(await one.invoke({ fail: true })).toEqual({ kind: 'threw', errorType: 'TypeError', errorMessage: 'refused' })
    expect(await resultOf(one, {})).toMatchObject({ process, runs: 3 })
  })

  test('an invocation that takes too long is killed after its deadline, and the next one has a new process', async () => {
    const one = deploy({ timeoutMs: 3000, killDelayMs: 1000 })
    const { process } = await resultOf(one, {})
    const from = performance.now()
    expect(await one.invoke({ hang: true })).toEqual({ kind: 'timed-out' })
    expect(performance.now() - from).toBeGreaterThanOrEqual(3998)
    const next = await resultOf(one, {})
    expect(next).toMatchObject({ runs: 1 })
    expect(next.process).not.toBe(process)
  })

  test('an asynchronous invocation runs at most three times, with one request id', async () => {
    const one = deploy()
    const outcomes = await one.invokeAsync({ exit: true }, [10, 10])
    expect(outcomes).toEqual(Array.from({ length: 3 }, () => ({ kind: 'crashed', how: 'exit 1' })))
    expect(await one.invokeAsync({}, [10, 10])).toMatchObject([{ kind: 'returned', value: { runs: 1 } }])
  })

  test('a frozen invocation continues where it stopped, and the frozen time does not count', async ({ expect }) => {
    const one = deploy({ timeoutMs: 1000, killDelayMs: 5000 })
    await resultOf(one, {})
    const until = join(taskRoot, 'thawed')
    const running = one.invoke({ until })
    await expect.poll(() => existsSync(`${until}.awaited`)).toBe(true)
    const [environment] = one.environments
    environment?.freeze()
    const early = await Promise.race([running, new Promise((resolve) => setTimeout(resolve, 7000, 'frozen'))])
    expect(early).toBe('frozen')
    writeFileSync(until, '')
    environment?.thaw()
    expect(await running).toMatchObject({ kind: 'returned', value: { runs: 2 } })
  })

  test('each environment has its own process, and further invocations wait', async () => {
    const one = deploy({ environments: 2 })
    const all = await Promise.all([1, 2, 3, 4].map(() => resultOf(one, { waitMs: 100 })))
    expect(new Set(all.map(({ process }) => process)).size).toBe(2)
    expect(all.map(({ peak }) => peak)).toEqual([1, 1, 1, 1])
  })

  test('one environment runs up to `concurrency` invocations at the same time', async () => {
    const one = deploy({ concurrency: 3 })
    const all = await Promise.all([1, 2, 3, 4, 5].map(() => resultOf(one, { waitMs: 1000 })))
    expect(new Set(all.map(({ process }) => process)).size).toBe(1)
    expect(Math.max(...all.map(({ peak }) => peak))).toBe(3)
  })

  test('a function that does not start rejects with the reason', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'alonce-broken-'))
    writeFileSync(join(folder, 'index.mjs'), 'throw new Error("no table is set")')
    await expect(deploy({ taskRoot: folder }).invoke({})).rejects.toThrow('no table is set')
    rmSync(folder, { recursive: true, force: true })
  })
})
