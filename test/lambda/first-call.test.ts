import { randomUUID } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { startDynamodbProxy } from '../../demo/dynamodb-proxy.ts'
import type { Network } from '../../demo/network.ts'
import { bundleEntry, type TaskRoot } from '../../dev/lambda/bundle.ts'
import type { Environment } from '../../dev/lambda/environment.ts'
import { LambdaFunction } from '../../dev/lambda/lambda.ts'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { DYNAMODB } from './network.ts'

/** Lambda gives a whole processor to 1,769 MB, and to less a share of it. While an environment starts it has a whole one. */
const SHARE = 128 / 1769
/** The environment runs for this long, then stands still until its share is kept. */
const SLICE_MS = 2

/** A request is sent again after a second. */
const SLOW_MS = 500

/** Of a request at DynamoDB Local. Its copy may come while it is still there. */
interface Stay {
  readonly fromMs: number
  untilMs?: number
}

const isSlow = (stay: Stay | undefined): boolean =>
  stay !== undefined && (stay.untilMs ?? performance.now()) - stay.fromMs > SLOW_MS

/** Keeps the environment to its share of processor time, by SIGSTOP and SIGCONT, until `isOver`. Others may have the rest. */
async function throttle(environment: Environment, isOver: () => boolean): Promise<void> {
  while (!isOver() && !environment.dead) {
    const beforeMs = processorMs(environment.pid)
    await delay(SLICE_MS)
    environment.freeze()
    await delay((processorMs(environment.pid) - beforeMs) * (1 / SHARE - 1))
    environment.thaw()
  }
}

/** What all threads of a process have used, as Linux counts it. */
function processorMs(pid: number | undefined): number {
  const tasks = `/proc/${pid}/task`
  const used = (task: string): number => Number(readFileSync(join(tasks, task, 'schedstat'), 'utf8').split(' ')[0]) / 1e6
  try {
    return readdirSync(tasks).reduce((sum, task) => sum + used(task), 0)
  } catch {
    return 0 // It has ended.
  }
}

describe.skipIf(dynamodbMissing)('a function with 128 MB', () => {
  let task: TaskRoot
  const functions: LambdaFunction[] = []
  beforeAll(async () => {
    runtimeClient()
    task = await bundleEntry(join(import.meta.dirname, 'first-call.process.ts'), 'first-call')
  })
  afterAll(async () => {
    await Promise.all(functions.map((one) => one.stop()))
    task?.remove()
  })

  /** Calls a new environment, whose processor is cut when the call begins. */
  async function firstCall(warmUp: boolean, isCut = true): Promise<{ readonly sent: readonly string[]; readonly cpuMs: number }> {
    const sent: string[] = []
    const latest = new Map<string, Stay>()
    const network: Network = async ({ step }, forward) => {
      // On a busy machine DynamoDB Local may need longer than a request has: sending it again is right then.
      if (!isSlow(latest.get(step))) sent.push(step)
      const stay: Stay = { fromMs: performance.now() }
      latest.set(step, stay)
      const answer = await forward()
      stay.untilMs = performance.now()
      return answer
    }
    const { tableName } = await testTable()
    let isOver = false
    const fn = new LambdaFunction({
      name: 'first-call',
      taskRoot: task.folder,
      timeoutMs: 60_000,
      environments: 1,
      variables: { ALONCE_TABLE: tableName, WARM_UP: String(warmUp) },
      connect: async () => {
        const proxy = await startDynamodbProxy(String(localConfig().endpoint), network)
        return { variables: { [DYNAMODB]: proxy.endpoint }, close: () => proxy.close() }
      },
      onStart: (environment) => void throttle(environment, () => isOver || !isCut),
    })
    functions.push(fn)
    const id = randomUUID()
    const outcome = await fn.invoke({ id }).finally(() => {
      isOver = true
    })
    expect(outcome).toMatchObject({ kind: 'returned', value: { charged: id } })
    return { sent, cpuMs: (outcome as { readonly value: { readonly cpuMs: number } }).value.cpuMs }
  }

  test('O6 the first call of an environment takes less than a second', async () => {
    // Processor time, not the clock, and the least of three: this machine may be shared. Not cut: our signals would add a third.
    const calls = [await firstCall(true, false), await firstCall(true, false), await firstCall(true, false)]
    expect(Math.min(...calls.map(({ cpuMs }) => cpuMs)) / SHARE).toBeLessThan(1000)
  })

  test('O6 the first call of an environment writes once each', async () => {
    const calls = [await firstCall(true), await firstCall(true), await firstCall(true)]
    // What time it is, asked while the environment starts; the begin; the completion.
    expect(calls.map(({ sent }) => sent)).toContainEqual(['GetItem', 'UpdateItem', 'UpdateItem'])
    for (const { sent } of calls) expect(writesOf(sent)).toEqual(['UpdateItem', 'UpdateItem'])
  })

  test('O6 without the warm-up the SDK starts within the first request, which may take too long: only a read is sent again', async () => {
    const { sent } = await firstCall(false)
    expect(sent[0]).toBe('GetItem')
    expect(writesOf(sent)).toEqual(['UpdateItem', 'UpdateItem'])
  })
})

const writesOf = (sent: readonly string[]): readonly string[] => sent.filter((step) => step !== 'GetItem')
