import { expect, test, vi } from 'vitest'
import { withPostgres } from '../../lib/stores/clients/postgres.ts'

vi.mock('postgres', () => import('postgres3'))

test('V1 openStore refuses postgres 3: from 3.4.12 on, a login that is broken off can end the process', async () => {
  await expect(withPostgres('postgres://127.0.0.1:1/shop', 1000)).rejects.toMatchObject({
    code: 'CONFIG_INVALID',
    message: expect.stringContaining('install "pg"'),
  })
})
