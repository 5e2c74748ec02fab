import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { defineConfig, type ViteUserConfig } from 'vitest/config'
import { PATIENCE_MS, TIMEOUT_MS } from './test/support/patience.ts'
import { SlowFirst } from './test/support/slow-first.ts'
import { standardDecorators } from './test/support/standard-decorators.ts'

const files = globSync('test/**/*.test.ts', { cwd: import.meta.dirname, exclude: ['**/node_modules'] })
const replacesModules = (file: string): boolean =>
  /\bvi\.(mock|doMock|resetModules)\(/.test(readFileSync(join(import.meta.dirname, file), 'utf8'))

/** Our sources, but for the tests themselves, and for what has decorators or imports them: Node knows none. */
const SOURCES = /^(?!.*(node_modules|\.test\.ts$|decorated[^/]*$|idempotency\/entrances)).*\.ts$/

const project = (test: ViteUserConfig['test']): ViteUserConfig => ({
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
    ...test,
  },
})

// Sources that Node loads itself take a fifth less processor time. Only those that Vite loads can be replaced, by a test or by a mutant.
const projects = [
  project({ name: 'node', include: files.filter((file) => !replacesModules(file)), server: { deps: { external: [SOURCES] } } }),
  project({ name: 'vite', include: files.filter(replacesModules) }),
  // Or they would share one server, and with it what is external.
].map((one) => ({ ...one, extends: false as const }))

export default defineConfig(({ mode }) =>
  project({
    ...(mode === 'mutants' ? { include: files } : { projects }),
    globalSetup: ['test/support/dynamodb-setup.ts', 'test/support/servers-setup.ts'],
    sequence: { sequencer: SlowFirst },
  }),
)
