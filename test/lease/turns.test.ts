import { AsyncLocalStorage } from 'node:async_hooks'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test, vi } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

const PROGRAM = `
  import { withIdempotency, withLock } from 'alonce'
  import { memoryStore } from 'alonce/memory'
  const common = { store: memoryStore(), onEvent() {} }
  const jobs = {
    lock: (key, fn) => withLock({ ...common, key }, fn),
    operation: (key, fn) => withIdempotency({ ...common, operation: 'poll', key }, fn),
    both: (key, fn) => jobs.operation(-key, () => jobs.lock(key, fn)),
    held: (key, fn) =>
      withIdempotency({ ...common, operation: 'fail', key, onCrash: 'hold' }, (handle) => Promise.reject(fn(handle))).catch(String),
  }
  for (const [name, job] of Object.entries(jobs)) {
    const handles = []
    const kept = await new Promise((resolve) => {
      const count = () => {
        gc()
        resolve(handles.filter((handle) => handle.deref()).length)
      }
      const turn = (key) => job(key, (handle) => void setTimeout(handles.push(new WeakRef(handle)) < 100 ? turn : count, 1, key + 1))
      turn(1)
    })
    console.log(name, kept < 50 ? 'few' : kept)
  }`

test.each([
  ['in frames', []],
  ['on each promise, as in Node 22', ['--no-async-context-frame']],
])('a job that plans its next turn keeps few earlier ones, with async contexts %s', async (_how, flags) => {
  const args = [...flags, '--expose-gc', '--conditions=@alonce/source', '--input-type=module', '--eval', PROGRAM]
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname })
  expect(stdout).toBe('lock few\noperation few\nboth few\nheld few\n')
})

test('a step from a lock’s failed function is refused, however many jobs have followed from there', async () => {
  const store = memoryStore()
  const { promise: jobs, resolve } = Promise.withResolvers<void>()
  const job = (key: number): unknown => (key > 40 ? resolve() : withLock({ store, key }, () => void setImmediate(job, key + 1)))
  const call = withIdempotency({ store, operation: 'pay', key: 1 }, async ({ checkpoint }) => {
    let late: unknown
    await withLock({ store, key: 'account' }, () => {
      setImmediate(job, 1)
      late = jobs.then(() => checkpoint('debit', () => 'without the lock'))
      throw new Error('declined')
    }).catch(String)
    return late
  })
  await expect(call).rejects.toMatchObject({ code: 'LEASE_ENDED' })
})

test('a job whose step starts the next turn does not remember all earlier steps', async () => {
  using entered = vi.spyOn(AsyncLocalStorage.prototype, 'run')
  const store = memoryStore()
  const turns = 600
  await new Promise((resolve) => {
    const turn = (key: number): unknown =>
      withIdempotency({ store, operation: 'poll', key }, ({ checkpoint }) =>
        checkpoint('next', () => void setImmediate(key < turns ? turn : resolve, key + 1)),
      )
    turn(1)
  })
  const steps = entered.mock.calls.map(([kept]) => kept).findLast(Array.isArray)
  expect(steps?.length).toBeLessThan(turns / 2)
})
