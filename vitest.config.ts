import { defaultExclude, defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { PATIENCE_MS, TIMEOUT_MS } from './test/support/patience.ts'
import { standardDecorators } from './test/support/standard-decorators.ts'

/** Small files that take long. In a new clone vitest goes by size, and the run would end with one of them alone on its core. */
const LONG = /\/test\/(package|scripts|simulation|conformance|explore|demo)\//

/**
 * Files that follow each other in one process, which then loads and compiles the packages once. Not for files that mock a module.
 * Tests of stores leave real timers behind, so they keep to themselves.
 */
const SHARING = {
  stores: ['test/stores/{dynamodb,postgres,raft}/*.test.ts'],
  worlds: [
    'test/{bench,conformance,explore,idempotency,lease,lock,middleware,records,scenarios,simulation}/**/*.test.ts',
    'test/{raft/core,raft/group,raft/node,server/state}/**/*.test.ts',
    'test/stores/{rows,quorum}-*.test.ts',
  ],
}

/** Tests in virtual time hardly wait, and each further process would compile the same code again. They run last. */
const COMPUTING = { maxWorkers: 3, sequence: { groupOrder: 1 } }

/** All cores are busy, so the collector gains nothing by threads. */
const FEWER_COLLECTIONS = ['--single-threaded-gc', '--min-semi-space-size=32', '--initial-old-space-size=512']

class LongFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    // A process is kept only if the next file is of its project.
    return sorted.toSorted(
      (a, b) => a.project.name.localeCompare(b.project.name) || Number(LONG.test(b.moduleId)) - Number(LONG.test(a.moduleId)),
    )
  }
}

export default defineConfig({
  plugins: [standardDecorators],
  resolve: { conditions: ['@alonce/source'] },
  ssr: { resolve: { conditions: ['@alonce/source'] } },
  test: {
    fsModuleCache: true,
    // Node strips types with WebAssembly. When one thread has done so and the next one does, V8 13.6 may free a wrapper twice
    // (`WasmImportWrapperCache::Free`), and the process dies. The built package has no types to strip.
    // Optimizing PGlite takes longer than its tests run.
    execArgv: ['--no-wasm-code-gc', '--liftoff-only', ...FEWER_COLLECTIONS],
    projects: [
      { test: { name: 'alone', include: ['test/**/*.test.ts'], exclude: [...defaultExclude, ...Object.values(SHARING).flat()] } },
      ...Object.entries(SHARING).map(([name, include]) => ({
        test: { name, include, isolate: false, setupFiles: 'test/support/afresh.ts', ...(name === 'worlds' && COMPUTING) },
      })),
    ],
    tags: [{ name: 'slow', description: 'Left out by `npm test`, which has ten minutes. `npm run test:all` runs them.' }],
    testTimeout: TIMEOUT_MS,
    hookTimeout: TIMEOUT_MS,
    expect: { poll: { timeout: PATIENCE_MS } },
    // On two cores two more workers pay: many tests wait for processes and leases.
    maxWorkers: 4,
    sequence: { sequencer: LongFirst },
    // Those that run at once wait for leases, not for the processor.
    maxConcurrency: 10,
    globalSetup: ['test/support/dynamodb-setup.ts', 'test/support/servers-setup.ts', 'test/support/command-line-setup.ts'],
  },
})
