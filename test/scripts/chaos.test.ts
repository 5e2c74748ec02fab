import { execFile } from 'node:child_process'
import { devNull } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { editedSources } from '../../scripts/chaos/build.ts'
import { FAULTS } from '../../scripts/chaos/faults.ts'
import { PLANTS } from '../../scripts/chaos/plants.ts'
import { dieTogether } from '../../scripts/die-together.ts'

const CHAOS = join(import.meta.dirname, '../../scripts/chaos.ts')

/** Its summary. It mounts nothing, which a test that is killed would leave behind. */
const chaos = (...args: readonly string[]): Promise<string> =>
  new Promise((resolve, reject) => {
    const all = [CHAOS, '--seed=1', '--no-mount', `--plot=${devNull}`, ...args]
    dieTogether(execFile(process.execPath, all, (error, out, err) => (error ? reject(new Error(out + err)) : resolve(out))))
  })

test('a minute of every fault on three members shows no anomaly', { tags: 'slow' }, async () => {
  const summary = await chaos()
  expect(summary).toContain('No anomaly.')
  expect(summary).toMatch(/[1-9]\d* holds, [1-9]\d* payments/)
  for (const fault of Object.keys(FAULTS)) expect(summary).toMatch(new RegExp(`\\d ${fault}[,.]`))
})

test('a member that is alone loses nothing when it is killed under load, in a snapshot and at its start', async () => {
  expect(await chaos('--members=1', '--kills=4')).toMatch(/1 kill-in-snapshot.*No anomaly/s)
})

test('a member that answers before its write is on the disk is found out', { tags: 'slow' }, async () => {
  expect(await chaos('--members=1', '--kills=100', '--plant=no-fsync')).toContain('Found: no fsync')
})

test.each(Object.entries(PLANTS))('the plant %s still fits the source', (_, { edits }) => {
  expect(editedSources(edits)).not.toEqual(editedSources([]))
})
