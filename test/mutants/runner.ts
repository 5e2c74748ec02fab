import { join } from 'node:path'
import { createVitest, type TestCase } from 'vitest/node'
import { type Catcher, catcherOf, partsOf, patternOf } from './caught-by.ts'
import { type Mutant, mutate, pathOf } from './mutant.ts'

export interface Outcome {
  /** `hung`: not over in time, by our bound or by the test's own. `absent`: there is no such test. */
  readonly kind: 'passed' | 'failed' | 'hung' | 'absent'
  /** The first test that failed, or the one that hung. */
  readonly by: Catcher
  /** Whether the tests have loaded the file with the mutant in it. */
  readonly loaded: boolean
}

/** What to run: tests, the mutant to plant or none, and how long the tests may take. */
export interface Trial {
  readonly tests: Catcher
  readonly mutant: Mutant | undefined
  readonly withinMs: number
}

export interface Runner {
  run(trial: Trial): Promise<Outcome>
  close(): Promise<void>
}

/**
 * Runs one trial after the other. vitest, the modules that it has transformed and DynamoDB Local stay; each trial has a process
 * of its own for its tests, so that no mutant outlives it in a memory.
 */
export async function openRunner(): Promise<Runner> {
  let planted: Mutant | undefined
  let loaded = false
  const plugin = {
    name: 'mutant',
    enforce: 'pre',
    transform(code: string, id: string): string | undefined {
      if (!planted || id.split('?')[0] !== pathOf(planted)) return undefined
      loaded = true
      return mutate(planted, code)
    },
  } as const
  // The cache on disk would hand out modules without their mutant.
  const options = { watch: false, reporters: [{}], silent: true, maxWorkers: 1, bail: 1, fsModuleCache: false }
  const vitest = await createVitest(options, { plugins: [plugin] })
  await vitest.standalone()

  function plant(mutant: Mutant | undefined): void {
    for (const changed of [planted, mutant]) if (changed) vitest.invalidateFile(pathOf(changed))
    planted = mutant
    loaded = false
  }

  return {
    run: async ({ tests, mutant, withinMs }) => {
      plant(mutant)
      const { file, title } = partsOf(tests)
      const project = vitest.getRootProject()
      const specification = project.createSpecification(
        join(project.config.root, file),
        title ? { testNamePattern: patternOf(tests) } : {},
      )
      let hung = false
      const timer = setTimeout(() => {
        hung = true
        // The second time it does not wait for the tests: they may be in an endless loop.
        for (let times = 0; times < 2; times++) void vitest.cancelCurrentRun('keyboard-input')
      }, withinMs)
      const { unhandledErrors } = await vitest.runTestSpecifications([specification])
      clearTimeout(timer)

      const module = specification.testModule
      const all = [...(module?.children.allTests() ?? [])]
      const inState = (state: string): TestCase | undefined => all.find((test) => test.result().state === state)
      const failure = inState('failed') ?? (hung ? inState('pending') : undefined)
      const failed = failure !== undefined || module?.state() === 'failed' || unhandledErrors.length > 0
      const isLate = hung || failure?.result().errors?.some(({ message }) => message.startsWith('Test timed out')) === true
      const kind = isLate ? 'hung' : failed ? 'failed' : inState('passed') ? 'passed' : 'absent'
      return { kind, by: failure ? catcherOf(file, failure) : file, loaded }
    },
    close: () => vitest.close(),
  }
}
