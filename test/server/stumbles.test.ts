import { readdirSync, readFileSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { addressesAt } from '../../lib/server/addresses.ts'
import { serverSettings } from '../../lib/server/options.ts'
import { bare, type Member, serve } from '../../lib/server/service.ts'
import { encodeRequest } from '../../lib/stores/raft/codec.ts'
import { member, newAddress, pay } from './cluster.ts'
import { alonce, embedded, killed, newFolder, SECRET, serving } from './running.ts'
import { begin, requestOf } from './state/driver.ts'

test('a server that has lost its folder does not overwrite the last good backup', async () => {
  const [lost, empty, file] = [await embedded(), await embedded(), join(newFolder(), 'latest')]
  const backup = ({ address }: { address: string }) => alonce(['backup', file, '--store', `raft://${address}`])
  await pay(lost.store, 'first')
  await backup(lost)
  const good = readFileSync(file)
  const [, kept = file] = /is kept as (\S+)\.\n/.exec((await backup(empty)).err) ?? []
  expect(await backup(empty)).toMatchObject({ status: 0, err: '' })
  expect(readFileSync(kept).equals(good)).toBe(true)
})

test('a client follows a single server that has lost its folder, and warns', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const lost = await serving({ listen: await newAddress() })
  await pay(lost.store, 'first')
  await killed(lost.running)
  await serving({ listen: lost.address })
  await pay(lost.store, 'second')
  expect(warned).toHaveBeenCalledWith(expect.any(String), expect.objectContaining({ code: 'ALONCE_OTHER_CLUSTER' }))
})

/** Backs up an empty cluster over the good backup of a lost one. `patch`: code that changes `files`, Node's module, in that process. */
async function backUpOverForeign(patch: string) {
  const [lost, empty, folder, preload] = [await embedded(), await embedded(), newFolder(), join(newFolder(), 'patch.cjs')]
  const file = join(folder, 'latest')
  await pay(lost.store, 'first')
  await alonce(['backup', file, '--store', `raft://${lost.address}`])
  const good = readFileSync(file)
  writeFileSync(preload, `const files = require('node:fs/promises')\n${patch}\nrequire('node:module').syncBuiltinESMExports()`)
  const ended = await alonce(['backup', file, '--store', `raft://${empty.address}`], { NODE_OPTIONS: `--require ${preload}` })
  return { ...ended, good, folder }
}

const keptIn = (err: string): string => /is kept as (\S+)\.\n/.exec(err)?.[1] ?? 'nowhere'

test('nor do two backups at once, of which the other keeps the good one just before this one would', async () => {
  const { status, err, good, folder } = await backUpOverForeign(`const { rename } = files, { NODE_OPTIONS, ...env } = process.env
    let isFirst = true
    files.rename = (...paths) => {
      if (isFirst) require('node:child_process').execFileSync(process.execPath, [...process.execArgv, ...process.argv.slice(1)], { env })
      isFirst = false
      return rename(...paths)
    }`)
  expect([status, readFileSync(keptIn(err)).equals(good), readdirSync(folder).length]).toEqual([0, true, 2])
})

test('a backup tells where the good one is, if it can’t read that again under its new name', async () => {
  const { status, err, good, folder } = await backUpOverForeign(`const { open } = files
    files.open = async (path, ...more) => {
      if (path.endsWith('.older')) throw Object.assign(new Error('EIO'), { code: 'EIO', syscall: 'open' })
      return open(path, ...more)
    }`)
  expect(err).toContain('could not be read again')
  expect([status, readFileSync(keptIn(err)).equals(good), readdirSync(folder).length]).toEqual([0, true, 2])
})

test('a backup goes on if another one has just taken the good one aside', async () => {
  const { status, good, folder } = await backUpOverForeign(`const { rename } = files
    files.rename = async (from, to) => {
      if (to.endsWith('.older')) await rename(from, from + '.aside')
      return rename(from, to)
    }`)
  const aside = readFileSync(join(folder, 'latest.aside'))
  expect([status, aside.equals(good), readdirSync(folder).sort()]).toEqual([0, true, ['latest', 'latest.aside']])
})

test('a backup that is stopped leaves the good one, and its own records beside it, as the page on erasing says', async () => {
  const { good, folder } = await backUpOverForeign(`files.rename = () => new Promise(() => process.kill(process.pid, 'SIGKILL'))`)
  expect(readdirSync(folder).sort()).toEqual(['latest', expect.stringMatching(/\.partial$/)])
  expect(readFileSync(join(folder, 'latest')).equals(good)).toBe(true)
})

test('a backup does not replace a symbolic link, whose target would stay old', async () => {
  const file = join(newFolder(), 'latest')
  symlinkSync('elsewhere', file)
  expect(await alonce(['backup', file, '--store', `raft://${(await embedded()).address}`])).toMatchObject({
    status: 2,
    err: expect.stringContaining('no plain file'),
  })
  expect(readlinkSync(file)).toBe('elsewhere')
})

test('nor a file that it can neither read nor close, as on a dead network mount', async () => {
  const file = join(newFolder(), 'latest')
  writeFileSync(file, 'the last good one')
  const deadMount = join(newFolder(), 'dead-mount.cjs')
  writeFileSync(
    deadMount,
    `const files = require('node:fs/promises'), { open } = files
    const fail = () => Promise.reject(Object.assign(new Error('EIO'), { code: 'EIO', syscall: 'read' }))
    files.open = async (path, ...more) => path.endsWith('latest') ? { stat: fail, [Symbol.asyncDispose]: fail } : open(path, ...more)
    require('node:module').syncBuiltinESMExports()`,
  )
  const store = `raft://${(await embedded()).address}`
  const { status, err } = await alonce(['backup', file, '--store', store], { NODE_OPTIONS: `--require ${deadMount}` })
  expect({ status, err }).toEqual({ status: 1, err: expect.stringContaining('EIO') })
  expect(readFileSync(file, 'utf8')).toBe('the last good one')
})

test('a leader that gets no memory to look at a command asks for it again, and does not call it unreadable', () => {
  const body = new Uint8Array(encodeRequest(requestOf(begin('a'))))
  // More than any machine has: the error is the runtime's own.
  const reading = vi.spyOn(Buffer, 'from').mockImplementationOnce(() => Buffer.allocUnsafe(2 ** 52))
  onTestFinished(() => reading.mockRestore())
  const done = vi.fn()
  serve({ node: { id: 1, lead: 1 } } as Member, { kind: 'execute', body }, done)
  expect(done).toHaveBeenCalledExactlyOnceWith(bare('overloaded'))
})

test('a second member: doctor says that it is no reserve, and recover without the secret does not take it for dead', async () => {
  const data = newFolder()
  const a = await embedded({ name: 'a', data, secret: SECRET })
  const b = await embedded({ name: 'b', join: [a.address], secret: SECRET })
  expect.soft((await alonce(['doctor', '--store', `raft://:${SECRET}@${a.address}`])).out).toMatch(/warning +raft.members/)
  await a.stop()
  expect(await alonce(['recover', '--data', data, '--accept-loss'])).toMatchObject({
    status: 1,
    err: expect.stringContaining(`A server is running at ${b.address}`),
  })
})

test('a member that has joined knows its name before it has applied its log', async () => {
  const [a, data] = [await embedded({ name: 'a' }), newFolder()]
  for (let i = 0; i < 40; i++) await pay(a.store, 'x'.repeat(30_000), `p${i}`)
  const b = await embedded({ name: 'b', data, join: [a.address] })
  await expect.poll(async () => (await fetch(`http://${b.address}/health/ready`)).status).toBe(200)
  await b.stop()
  expect((await serving({ data })).running.out).toContain('as member b of')
})

test('applications are shown their own secret’s variable', async () => {
  const { running } = await serving({}, { ALONCE_SECRET: SECRET, ALONCE_CLIENT_SECRET: `${SECRET}-2` })
  expect(running.out).toContain('raft://:$ALONCE_CLIENT_SECRET@')
})

test('status says what a member waits for, although the first address is dead', async () => {
  const address = await newAddress()
  const all = `127.0.0.1:1,${address}`
  await (await member({ name: 'b', address, flags: ['--members', all] })).running.prints(/Waiting/)
  expect((await alonce(['status', '--store', `raft://${all}`])).err).toContain('Waiting for 1 more')
})

test.each([
  ['b.example.com', 'a:7420,b:7420', 'b:7420'],
  ['b.example.com', 'b:7420,b.example.com:7420', 'b.example.com:7420'],
  ['b', '127.0.0.1:7421,127.0.0.1:7420', '127.0.0.1:7420'],
  ['b', '127.0.0.1:7420,a.invalid:7420', expect.not.stringContaining('127.0.0.1')],
])('the host %s looks for itself in %s', (name, list, own) => {
  expect(addressesAt(serverSettings({ name, members: list.split(','), secret: SECRET }), 7420).told).toEqual(own)
})

test('doctor warns of a single voter behind several addresses, as recover leaves it', async () => {
  const store = `raft://${(await embedded()).address},${await newAddress()}`
  expect((await alonce(['doctor', '--store', store])).out).toMatch(/warning +raft.members +voters: 1 of 1/)
})

test('status and doctor name a follower that refuses the clients’ secret: when it leads, nobody is served', async () => {
  const clientSecret = `${SECRET}-2`
  const a = await embedded({ name: 'a', secret: SECRET, clientSecret })
  const b = await embedded({ name: 'b', secret: SECRET, join: [a.address] })
  const asked = ['status', 'doctor'].map((command) =>
    alonce([command, '--store', `raft://:${clientSecret}@${a.address},${b.address}`]),
  )
  for (const ended of await Promise.all(asked))
    expect(ended).toMatchObject({ status: 1, out: expect.stringContaining(`${b.address} demands a secret`) })
})

test('a backup does not take - for the name of a file, whoever redirects its output', async () => {
  const refused = { status: 2, err: expect.stringContaining('standard output') }
  expect(await alonce(['backup', '-', '--store', `raft://${await newAddress()}`])).toMatchObject(refused)
})

test.each(['--store', '--table', '--namespace'])('serve refuses %s, and does not keep the records elsewhere', async (option) => {
  const data = newFolder()
  // With a wrong address, so that it ends in any case.
  const { status, err } = await alonce(['serve', '--data', data, '--listen', 'x:y', option, 'records'])
  expect([status, err, readdirSync(data)]).toEqual([2, expect.stringContaining(`${option} is not for this command`), []])
})

test.each(['--endpoint', '--table'])('backup refuses %s, and does not save another server', async (option) => {
  const [{ address }, folder] = [await embedded(), newFolder()]
  const { status, err } = await alonce(['backup', join(folder, 'latest'), option, 'other'], { ALONCE_ADDRESS: address })
  expect([status, err, readdirSync(folder)]).toEqual([2, expect.stringContaining(`${option} is not for this command`), []])
})
