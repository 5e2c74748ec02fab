import { readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { leaderFirst, member, pay, statusOf, three } from './cluster.ts'
import { alonce, killed, newFolder, patientStore, serving, started } from './running.ts'

const preloading = (code: string) => ({ NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(code)}` })

/** While its folder has a file `full`: only root can mount a disk that is small. */
const SMALL_DISK = preloading(`
  import { existsSync, promises } from 'node:fs'
  const handle = await promises.open(process.execPath), all = Object.getPrototypeOf(handle), { write } = all
  await handle.close()
  all.write = async function (...given) {
    if (!existsSync(process.argv[process.argv.indexOf('--data') + 1] + '/full')) return write.apply(this, given)
    throw Object.assign(new Error('planted'), { code: 'ENOSPC' })
  }`)

const FAILING_SYNC = preloading(`
  import { promises } from 'node:fs'
  const handle = await promises.open(process.execPath)
  Object.getPrototypeOf(handle).sync = () => Promise.reject(Object.assign(new Error('planted'), { code: 'EIO' }))
  await handle.close()`)

const NEXT_RELEASE = preloading(`
  import { registerHooks } from 'node:module'
  registerHooks({ load(url, context, next) {
    const loaded = next(url, context)
    return url.startsWith('file:') ? { ...loaded, source: String(loaded.source).replace('versionTicks: 10', '$&, version: 2') } : loaded
  } })`)

test('R10 the leader’s disk is full: it says where writes go, and catches up by itself', async () => {
  const { members, store } = await three([], Array(3).fill({ env: SMALL_DISK }))
  const [full] = await leaderFirst(members)
  writeFileSync(join(full.data, 'full'), '')
  expect(await pay(store, 'first')).toBe('first')
  await full.running.prints(/No room in .* needed\). Reads go on, writes go to [abc]. It continues by itself/)
  rmSync(join(full.data, 'full'))
  await full.running.prints(/There is room in .* again/)
  await expect.poll(() => statusOf(full)).toMatchObject({ status: 'ready', records: 1 })
})

test('R16 a server that finds its snapshot damaged says so, and a new member gets all records', async () => {
  const a = await member({ name: 'a' })
  await pay(patientStore(a.address), 'first')
  const file = join(a.data, readdirSync(a.data).find((name) => name.endsWith('state')) as string)
  writeFileSync(file, readFileSync(file).reverse())
  const b = await member({ name: 'b', flags: ['--join', a.address] })
  await a.running.prints(/The snapshot in .* is damaged/)
  await expect.poll(() => statusOf(b)).toMatchObject({ status: 'ready', records: 1 })
})

test('a disk that fails at the start is no wrong option: after status 2 the supervisor would not try again', async () => {
  const ended = await alonce(['serve', '--data', join(newFolder(), 'new'), '--listen', '127.0.0.1:0'], FAILING_SYNC)
  expect(ended).toMatchObject({ status: 1, err: expect.stringMatching(/The disk .*failed.*EIO/) })
})

test('a release that is too old stops and says so; the newer one goes on with its folder', async () => {
  const a = await member({ name: 'a', env: NEXT_RELEASE })
  await pay(patientStore(a.address), 'first')
  const b = await member({ name: 'b', flags: ['--join', a.address] })
  expect(await b.running.ended()).toMatchObject({
    status: 1,
    err: expect.stringMatching(/version 2 .* up to version 1.* Upgrade this member to the release that the others run/),
  })
  await member({ ...b, env: NEXT_RELEASE })
  await expect.poll(() => statusOf(b)).toMatchObject({ status: 'ready', records: 1, versions: { rules: 2 } })
})

test('R1 a majority that was taken for lost comes back after a recovery, and stops', { tags: 'slow' }, async () => {
  const [a, b, c] = (await three()).members
  for (const { running } of [b, c]) running.signal('SIGSTOP')
  await killed(a.running)
  expect(await alonce(['recover', '--data', a.data, '--accept-loss'])).toMatchObject({ status: 0 })
  await (await member(a)).running.prints(/grants nothing/)
  for (const { running } of [b, c]) running.signal('SIGCONT')
  for (const { running } of [b, c])
    expect(await running.ended()).toMatchObject({ status: 2, err: expect.stringContaining('Both would grant the same locks') })
  expect(await (await member(b)).running.ended()).toMatchObject({ status: 2 })
})

// Needs /dev/full.
test.runIf(process.platform === 'linux')('a recovery without room leaves no part of its backup to fill the disk', async () => {
  const { members, store } = await three()
  const [a] = await leaderFirst(members)
  await pay(store, 'first')
  await Promise.all(members.map(({ running }) => killed(running)))
  symlinkSync('/dev/full', join(a.data, 'recovery.backup'))
  const recover = () => alonce(['recover', '--data', a.data, '--accept-loss'])
  expect((await recover()).err).toMatch(/No room/)
  expect(await recover()).toMatchObject({ status: 0 })
})

// Needs /dev/full.
test.runIf(process.platform === 'linux')('a server whose standard output is on a full disk serves all the same', async () => {
  const full = preloading(`import { closeSync, openSync } from 'node:fs'; closeSync(1); openSync('/dev/full', 'w')`)
  const { address } = await serving().then(async (first) => killed(first.running).then(() => first))
  const running = await started(['--no-color', 'serve', '--data', newFolder(), '--listen', address], full)
  await pay(patientStore(address), 'first')
  running.signal('SIGTERM')
  expect(await running.ended()).toMatchObject({ status: 0, err: expect.stringContaining('ENOSPC') })
})

/** `recover` opens its backup when it has given up the folder's seat, and removes it last. */
const dyingAt = (call: string) =>
  preloading(`
  import { existsSync, promises } from 'node:fs'
  import { syncBuiltinESMExports } from 'node:module'
  const real = promises.${call}
  promises.${call} = (path, ...more) => (/recovery.backup$/.test(path) && existsSync(path) ? process.exit(9) : real(path, ...more))
  syncBuiltinESMExports()`)

test.each(['open', 'rm'])('R1 a recovery that died at %s does not go on beside members that have come back', async (call) => {
  const { members, store } = await three()
  const [a, b] = await leaderFirst(members)
  await pay(store, 'first')
  await Promise.all(members.map(({ running }) => killed(running)))
  const recover = ['recover', '--data', a.data, '--accept-loss']
  expect(await alonce(recover, dyingAt(call))).toMatchObject({ status: 9 })
  const { running } = await member(b)
  await running.prints(/serves on/)
  expect((await alonce(recover)).err).toMatch(/of this cluster is running .* members replace/)
  await killed(running)
  expect(await alonce(recover)).toMatchObject({ status: 0 })
})
