import { readable } from '../../check.ts'

export class OutOfTime extends Error {}

/** `unstored`: it runs again if it is delivered again. Those behind it must not have run by then, or the older change would win. */
export type Ran = 'unstored' | undefined

/** One record of a batch, as the loop sees it. */
export interface Task {
  /**
   * Records that have one of these keys in common run one after the other, in the order of the batch. After a failure the rest of
   * them fail as well, without running.
   */
  readonly orderKeys: readonly string[]
  /** Of its key and its payload: duplicates have the same. */
  readonly identity?: () => string | undefined
  /** Rejects when the record has failed. `hasRun`: a duplicate in this batch has, whatever the store knows. */
  readonly run: (mayStart: () => boolean, hasRun: boolean) => Promise<Ran>
}

/**
 * What became of a record.
 *
 * - `unstored`: done, but those behind it are not started;
 * - `failed`: it ran or was to run, and the error says why not to the end;
 * - `behind-failure`: an earlier record with the same order key has failed, so it was not started;
 * - `out-of-time`: too little of the invocation was left to start it.
 */
export type RecordOutcome =
  | { readonly as: 'done' }
  | { readonly as: 'unstored' }
  | { readonly as: 'failed'; readonly error: unknown }
  | { readonly as: 'behind-failure' | 'out-of-time' }

export interface LoopLimits {
  readonly concurrency: number
  /** Asked right before each start. */
  readonly mayStart: () => boolean
}

/**
 * The one loop over records, whatever queue or stream they come from. Never rejects; the verdicts are in the order of the tasks.
 *
 * A free place goes to the earliest record that is ready: a stream goes on from the first one that has not run, whatever has run behind it.
 */
export async function runInOrder(tasks: readonly Task[], limits: LoopLimits): Promise<readonly RecordOutcome[]> {
  const verdicts: RecordOutcome[] = new Array(tasks.length)
  const lanes = lanesOf(tasks)
  /** By identity. */
  const ran = new Set<string | undefined>()
  /** For how many records each one waits. -1: it has started. */
  const waitsFor = lanes.map(({ ahead }) => ahead.length)
  /** None before it is ready. */
  let from = 0
  let running = 0
  let wake = (): void => undefined
  const start = async (index: number): Promise<void> => {
    const { task, ahead, behind } = lanes[index] as Lanes
    running++
    waitsFor[index] = -1
    const identity = ahead.length + behind.length > 0 ? task.identity?.() : undefined
    const hasRun = ran.has(identity)
    const isFree = ahead.every((earlier) => verdicts[earlier]?.as === 'done')
    const verdict: RecordOutcome = isFree ? await outcomeOf(task, limits, hasRun) : { as: 'behind-failure' }
    if (identity !== undefined && (verdict.as === 'done' || verdict.as === 'unstored')) ran.add(identity)
    // A duplicate that is sent back might run it again.
    verdicts[index] = hasRun && verdict.as !== 'done' ? { as: 'unstored' } : verdict
    for (const later of behind) (waitsFor[later] as number)--
    from = Math.min(from, ...behind)
    running--
    wake()
  }
  for (;;) {
    while (from < tasks.length && waitsFor[from] !== 0) from++
    if (from < tasks.length && running < limits.concurrency) void start(from)
    // A record waits for earlier ones only, so none is left.
    else if (running === 0) return verdicts
    else
      await new Promise<void>((resolve) => {
        wake = resolve
      })
  }
}

/** A record, and the indexes of its neighbours with each of its order keys. */
interface Lanes {
  readonly task: Task
  readonly ahead: readonly number[]
  readonly behind: number[]
}

function lanesOf(tasks: readonly Task[]): readonly Lanes[] {
  const all: Lanes[] = []
  const lastIn = new Map<string, number>()
  for (const [index, task] of tasks.entries()) {
    const ahead = task.orderKeys.flatMap((orderKey) => lastIn.get(orderKey) ?? [])
    for (const earlier of ahead) all[earlier]?.behind.push(index)
    for (const orderKey of task.orderKeys) lastIn.set(orderKey, index)
    all.push({ task, ahead, behind: [] })
  }
  return all
}

async function outcomeOf(task: Task, { mayStart }: LoopLimits, hasRun: boolean): Promise<RecordOutcome> {
  try {
    if (!mayStart()) return { as: 'out-of-time' }
    return { as: (await task.run(mayStart, hasRun)) === 'unstored' ? 'unstored' : 'done' }
  } catch (error) {
    return readable(() => error instanceof OutOfTime) ? { as: 'out-of-time' } : { as: 'failed', error }
  }
}
