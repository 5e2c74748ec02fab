import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { serverMissing, serverUrl } from '../support/servers.ts'

const STORM = join(import.meta.dirname, '../../scripts/storm.ts')
const size = process.env['ALONCE_LONG'] ? { payments: 10_000, kills: 500 } : { payments: 600, kills: 30 }

interface Counts {
  readonly payments: number
  readonly kills: number
  readonly doubled: number
  readonly lost: number
}

/** Its exit status is 1 when payments were doubled or lost. */
async function storm({ payments, kills }: typeof size, ...more: readonly string[]): Promise<Counts> {
  const counts = [`--payments=${payments}`, `--kills=${kills}`, '--json', `--store=${serverUrl('pgbouncer')}`]
  const args = ['--conditions=@alonce/source', STORM, ...counts, ...more]
  const { stdout } = await promisify(execFile)(process.execPath, args).catch((error: { stdout: string }) => error)
  return JSON.parse(stdout) as Counts
}

const reason = serverMissing('pgbouncer')
if (reason !== undefined) test.skip(`the storm on PostgreSQL (${reason})`, () => undefined)
else {
  test('payments that complete in the charge’s own transaction, by processes that are killed: none doubled, none lost', async () => {
    expect(await storm(size)).toMatchObject({ ...size, doubled: 0, lost: 0 })
  })

  test('the same storm doubles payments that are selected, charged and then marked as processed', { tags: 'slow' }, async () => {
    expect((await storm({ payments: 600, kills: 30 }, '--unprotected')).doubled).toBeGreaterThan(0)
  })
}
