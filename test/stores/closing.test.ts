import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, onTestFinished, test } from 'vitest'
import { type Store, withIdempotency } from '../../lib/index.ts'
import { sleep } from '../../lib/runtime.ts'
import { startRaftNode } from '../../lib/server/index.ts'
import { sqliteStore } from '../../lib/stores/sqlite.ts'
import { openStore } from '../../lib/stores/url.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { World } from '../support/world.ts'

type Open = (folder: string) => Promise<readonly [Store, () => unknown]>

const closable = <S extends Store & { close(): unknown }>(store: S) => [store, () => store.close()] as const

const WAYS: readonly { name: string; missing?: unknown; open: Open }[] = [
  { name: 'sqliteStore', open: async (folder) => closable(sqliteStore({ path: join(folder, 'a.db') })) },
  { name: 'sqlite:', open: async (folder) => closable(await openStore(`sqlite:${join(folder, 'a.db')}`)) },
  {
    name: 'redis:',
    missing: serverMissing('redis'),
    open: async (folder) => closable(await openStore(`${serverUrl('redis')}?prefix=${folder.slice(-6)}:`)),
  },
  {
    name: 'an embedded server',
    open: async (folder) => {
      const node = await startRaftNode({ data: folder, listen: '127.0.0.1:0', worker: false })
      return [node.store, node.stop]
    },
  },
]

for (const { name, missing, open } of WAYS)
  describe.skipIf(missing)(name, () => {
    test.each(['runs', 'has only asked to begin'])(
      'I11 a payment that %s when the store is closed is replayed later',
      async (state) => {
        const folder = mkdtempSync(join(tmpdir(), 'alonce-closing-'))
        onTestFinished(() => rmSync(folder, { recursive: true }))
        const [store, close] = await open(folder)
        const [started, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()]
        const paid = withIdempotency({ store, operation: 'pay', key: 1 }, () => {
          started.resolve()
          return answered.promise
        })
        if (state === 'runs') await started.promise
        const closed = close()
        await Promise.race([started.promise, paid])
        await setImmediate()
        answered.resolve('first')
        await Promise.all([paid, closed])

        const [again, closeAgain] = await open(folder)
        onTestFinished(async () => void (await closeAgain()))
        expect(await withIdempotency({ store: again, operation: 'pay', key: 1 }, () => 'second')).toBe('first')
      },
    )
  })

describe('close', () => {
  async function stage() {
    const world = new World()
    const store = await openStore('memory:', { runtime: world.client() })
    const pay = (key: string, ms: number) =>
      withIdempotency({ store, operation: 'pay', key }, () => sleep(store.runtime.timer, ms))
    const secondsToClose = async (): Promise<number> => {
      const startMs = world.now
      await world.run(store.close())
      return Math.round((world.now - startMs) / 1000)
    }
    return { world, store, pay, secondsToClose }
  }

  test('I11 waits for operations that begin meanwhile', async () => {
    const { store, pay, secondsToClose } = await stage()
    void pay('first', 5000)
    void sleep(store.runtime.timer, 4000).then(() => pay('second', 5000))
    expect(await secondsToClose()).toBe(9)
  })

  test('waits a minute for a function that does not end', async () => {
    const { pay, secondsToClose } = await stage()
    void pay('hangs', 3_600_000)
    expect(await secondsToClose()).toBe(60)
  })

  test('does not wait for calls that were replayed, refused or have failed', async () => {
    const { world, store, pay, secondsToClose } = await stage()
    await world.run(Promise.allSettled([pay('twice', 10), pay('twice', 10)]))
    await world.run(pay('twice', 10))
    const declined = withIdempotency({ store, operation: 'pay', key: 'declined' }, () => Promise.reject(new Error('declined')))
    await expect(world.run(declined)).rejects.toThrow('declined')
    expect(await secondsToClose()).toBe(0)
  })
})
