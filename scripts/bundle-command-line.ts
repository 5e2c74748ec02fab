import { chmodSync, copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { build, type Plugin } from 'esbuild'

const ROOT = join(import.meta.dirname, '..')
const ENTRY = 'lib/cli/alonce'

/**
 * Bundles the command `alonce` into `<outdir>/lib/cli/`, with its dependencies, so that users need not install them. The AWS SDK and the
 * databases' clients are not included. The modules that import them are separate files, loaded when a store is opened, so that `alonce` can
 * report what is missing.
 */
export async function bundleCommandLine(outdir: string, plugins: Plugin[] = []): Promise<string> {
  await build({
    entryPoints: [join(ROOT, `${ENTRY}.ts`)],
    outdir,
    outbase: ROOT,
    bundle: true,
    splitting: true,
    chunkNames: 'lib/cli/[name]-[hash]',
    external: ['@aws-sdk/*', 'pg', 'postgres', 'ioredis', 'redis'],
    format: 'esm',
    platform: 'node',
    // So that an older Node gets as far as being told to upgrade.
    target: 'node22',
    logLevel: 'error',
    plugins,
  })
  const file = join(outdir, `${ENTRY}.js`)
  chmodSync(file, 0o755)
  copyFileSync(join(ROOT, 'node_modules/commander/LICENSE'), join(outdir, 'lib/cli/commander.LICENSE'))
  return file
}
