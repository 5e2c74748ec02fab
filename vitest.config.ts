import { defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { PATIENCE_MS, TIMEOUT_MS } from './test/support/patience.ts'
import { standardDecorators } from './test/support/standard-decorators.ts'

/** Small files that take long. In a new clone vitest goes by size, and the run would end with one of them alone on its core. */
const LONG = /\/test\/(package|scripts|simulation|conformance|explore|demo)\//

class LongFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    return sorted.toSorted((a, b) => Number(LONG.test(b.moduleId)) - Number(LONG.test(a.moduleId)))
  }
}

export default defineConfig({
  plugins: [standardDecorators],
  resolve: { conditions: ['@alonce/source'] },
  ssr: { resolve: { conditions: ['@alonce/source'] } },
  test: {
    fsModuleCache: true,
    include: ['test/**/*.test.ts'],
    tags: [{ name: 'slow', description: 'Left out by `npm test`, which has ten minutes. `npm run test:all` runs them.' }],
    testTimeout: TIMEOUT_MS,
    hookTimeout: TIMEOUT_MS,
    expect: { poll: { timeout: PATIENCE_MS } },
    // On two cores a third worker pays: many tests wait for processes and leases.
    maxWorkers: 3,
    sequence: { sequencer: LongFirst },
    // Those that run at once wait for leases, not for the processor.
    maxConcurrency: 10,
    globalSetup: ['test/support/dynamodb-setup.ts', 'test/support/servers-setup.ts'],
  },
})
