import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { TestProject } from 'vitest/node'
import { bundleCommandLine } from '../../scripts/bundle-command-line.ts'

declare module 'vitest' {
  export interface ProvidedContext {
    /** The file of `alonce`, bundled as it is published. */
    program: string
  }
}

/** vitest's globalSetup: one bundle for the whole run, so that its processes share their compiled code too. */
export default async function setup(project: TestProject): Promise<() => void> {
  // A run that a test has started is killed, and would leave its folder behind.
  const outer = process.env['ALONCE_TEST_PROGRAM']
  if (outer !== undefined) {
    project.provide('program', outer)
    return () => undefined
  }
  const folder = mkdtempSync(join(import.meta.dirname, '../cli/.built-'))
  project.provide('program', await bundleCommandLine(folder))
  project.onTestsRerun(async () => void (await bundleCommandLine(folder)))
  return () => rmSync(folder, { recursive: true, force: true })
}
