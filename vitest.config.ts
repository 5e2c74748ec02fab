import { defineConfig } from 'vitest/config'
import { PATIENCE_MS, TIMEOUT_MS } from './test/support/patience.ts'
import { standardDecorators } from './test/support/standard-decorators.ts'

/**
 * These files follow each other in one process, which saves loading and warming up Alonce, the AWS SDK and PGlite for each. So they put
 * back whatever they change in it, and mock no module.
 */
const SHARING = [
  'test/{conformance,idempotency,lease,lock,middleware,records,scenarios,simulation}/**/*.test.ts',
  'test/raft/{core,group,node}/**/*.test.ts',
  'test/stores/{dynamodb,postgres}/**/*.test.ts',
]

export default defineConfig({
  plugins: [standardDecorators],
  resolve: { conditions: ['@alonce/source'] },
  ssr: { resolve: { conditions: ['@alonce/source'] } },
  test: {
    fsModuleCache: true,
    testTimeout: TIMEOUT_MS,
    hookTimeout: TIMEOUT_MS,
    expect: { poll: { timeout: PATIENCE_MS } },
    // On two cores a third worker pays: many tests wait for processes and leases.
    maxWorkers: 3,
    // Those that run at once wait for leases, not for the processor.
    maxConcurrency: 10,
    globalSetup: ['test/support/dynamodb-setup.ts', 'test/support/servers-setup.ts'],
    projects: [
      { test: { name: 'alone', include: ['test/**/*.test.ts'], exclude: [...SHARING, '**/node_modules/**'] } },
      { test: { name: 'sharing', include: SHARING, isolate: false } },
    ],
  },
})
