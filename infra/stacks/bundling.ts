import { join } from 'node:path'
import type { BuildOptions } from 'esbuild'

const ROOT = join(import.meta.dirname, '../..')
/** CommonJS packages in the bundle need `require`. */
const REQUIRE = "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);"

export type FunctionName = 'payments' | 'orders' | 'settlement'

export const entryOf = (name: FunctionName): string => join(ROOT, 'functions', name, 'index.ts')

/** Bundles a function into `index.mjs`, without the AWS SDK, which Lambda provides. Not minified, so that stack traces are readable. */
export const bundling = (entry: string, folder: string) =>
  ({
    entryPoints: [entry],
    outfile: join(folder, 'index.mjs'),
    // The bundle has relative paths, so its hash does not depend on the folder of the repository.
    absWorkingDir: ROOT,
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    conditions: ['@alonce/source'],
    external: ['@aws-sdk/*'],
    banner: { js: REQUIRE },
    logLevel: 'error',
  }) satisfies BuildOptions
