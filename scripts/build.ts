/**
 * `npm run build`: builds the package into `dist/`, or into the given folder. tsc writes a declaration file for each source file.
 * esbuild joins the code into a few files, because each file costs Node 0.6 ms: one for `alonce`, and one for each other entry
 * point. The code is not minified, so that stack traces are readable.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, globSync, readFileSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { build, type Plugin } from 'esbuild'
import { bundleCommandLine } from './bundle-command-line.ts'

const ROOT = join(import.meta.dirname, '..')
const outdir = resolve(process.argv[2] ?? join(ROOT, 'dist'))

// npm runs `prepare` also for the first `npx alonce` in a clone, and npm 10 for `pack --ignore-scripts`.
const { npm_lifecycle_event: script, npm_command: command, npm_config_ignore_scripts: isIgnored } = process.env
if (script === 'prepare' && (command === 'exec' || isIgnored) && existsSync(outdir)) process.exit()

interface Manifest {
  readonly exports: { readonly [subpath: string]: string | { readonly '@alonce/source': string } }
}

const { exports } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as Manifest
const entryPoints = Object.values(exports).flatMap((entry) =>
  typeof entry === 'string' ? [] : [join(ROOT, entry['@alonce/source'])],
)

/** What `import()` loads is an entry point too. */
const loadedLate = globSync(join(ROOT, 'lib/**/*.ts')).flatMap((file) =>
  [...readFileSync(file, 'utf8').matchAll(/import\('(\.[^']+)'\)/g)].map(([, path = '']) => join(file, '..', path)),
)

/**
 * esbuild puts modules into one file if the same entry points need them. So this plugin adds an import of `alonce` to each entry
 * point. Each needs most of `alonce` anyway, and a bundler removes the rest.
 */
const oneCore: Plugin = {
  name: 'one-core',
  setup({ onLoad, onResolve }) {
    const core = join(ROOT, 'lib/index.ts')
    const others = new Set([...entryPoints, ...loadedLate].filter((path) => path !== core))
    onResolve({ filter: /\.ts$/ }, ({ path, resolveDir }) => ({ path: resolve(resolveDir, path), sideEffects: true }))
    onLoad({ filter: /\.ts$/ }, ({ path }) => {
      if (!others.has(path)) return undefined
      return { contents: `${readFileSync(path, 'utf8')}\nimport ${JSON.stringify(core)}\n`, loader: 'ts' }
    })
  },
}

rmSync(outdir, { recursive: true, force: true })
const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
const options = ['-p', join(ROOT, 'tsconfig.build.json'), '--emitDeclarationOnly', '--outDir', outdir]
const { status } = spawnSync(process.execPath, [tsc, ...options], { cwd: ROOT, stdio: 'inherit' })
if (status !== 0) process.exit(status ?? 1)
const common = {
  outdir,
  outbase: ROOT,
  bundle: true,
  packages: 'external',
  format: 'esm',
  platform: 'node',
  target: 'node26',
  sourcemap: true,
  sourcesContent: false,
} as const
await build({ ...common, entryPoints, splitting: true, chunkNames: 'lib/shared/[hash]', plugins: [oneCore] })
// By itself: what it shared with the entry points would split their files further.
await build({ ...common, entryPoints: [join(ROOT, 'lib/server/worker.ts')] })
await bundleCommandLine(outdir)
