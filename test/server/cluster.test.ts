import { once } from 'node:events'
import { cpSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { describe, expect, test } from 'vitest'
import { acquireLock, withLock } from '../../lib/index.ts'
import { readIdentity, writeIdentity } from '../../lib/raft/group/identity-file.ts'
import { nodeDisk } from '../../lib/raft/log/disk.ts'
import { lockKey } from '../../lib/records/key.ts'
import { leaderFirst, member, newAddress, pay, statusOf, three, votersAt } from './cluster.ts'
import { alonce, killed, newFolder, patientStore } from './running.ts'

test('the leader is killed: a client that knew only it goes on, the holder keeps its lock, and waiters their places', async () => {
  const [leader] = await leaderFirst((await three()).members)
  const store = patientStore(leader.address)
  const options = { store, key: 'a', fair: true, waitMs: 200_000, leaseMs: 600_000 }
  await pay(store, 'first')
  const held = await acquireLock(options)
  const waiters: Promise<number>[] = []
  for (const length of [1, 2, 3]) {
    waiters.push(withLock(options, async ({ fence }) => fence - held.fence))
    await expect.poll(() => store.read(lockKey('a'))).toHaveProperty('queue.length', length)
  }
  await killed(leader.running)
  expect(await pay(store, 'second')).toBe('first')
  await held.renew()
  await held.release()
  expect(await Promise.all(waiters)).toEqual([1, 2, 3])
})

test.each(['SIGKILL', 'SIGTERM'] as const)(
  'R13 one grows to three; after %s of the leader nobody waits for the election timeout',
  async (signal) => {
    const never = ['--election-timeout-ms', '60000']
    const a = await member({ name: 'a', flags: never })
    const store = patientStore(a.address)
    await pay(store, 'first')
    const b = await member({ name: 'b', flags: [...never, '--join', a.address] })
    await expect.poll(() => votersAt(a)).toBe('(b) a')
    const c = await member({ name: 'c', flags: b.flags })
    for (const each of [b, c]) {
      await expect.poll(() => votersAt(each)).toBe('a b c')
      await expect.poll(() => statusOf(each)).not.toHaveProperty('problem')
    }
    a.running.signal(signal)
    expect((await a.running.ended()).status).toBe(signal === 'SIGTERM' ? 0 : null)
    expect(await store.read(lockKey('a'), { timeoutMs: 45_000 })).toBeUndefined()
    expect(await pay(store, 'second')).toBe('first')
  },
)

test('a follower passes HTTP on, and gives a backup; all addresses may change at once', async () => {
  const { members, store } = await three()
  const [, follower] = await leaderFirst(members)
  await pay(store, 'first')
  const begin = async () =>
    (await fetch(`http://${follower.address}/v1/operations/charge/p1/begin`, { method: 'POST', body: '{"owner":"x"}' })).json()
  // Polled, because a busy machine may have an election at any time.
  await expect.poll(begin).toEqual({ status: 'completed', result: 'first' })
  await expect
    .poll(async () => (await alonce(['backup', join(newFolder(), 'b'), '--store', `raft://${follower.address}`])).out)
    .toContain('1 record')
  await Promise.all(members.map(({ running }) => killed(running)))
  const moved = await three([], members)
  expect(await pay(moved.store, 'second')).toBe('first')
  await expect
    .poll(async () => (await statusOf(moved.members[0])).members)
    .toMatchObject(moved.members.map(({ address }) => ({ address })))
})

describe('each mistake has its sentence', () => {
  test('a wrong address: nothing is founded, and SIGTERM ends the wait', async () => {
    const address = await newAddress()
    const { running } = await member({ name: 'a', address, flags: ['--members', `${address},127.0.0.1:1`] })
    await running.prints(/127.0.0.1:1 does not answer \(connection refused\). Waiting for 1 more of .* Is the port right\?/)
    expect(await alonce(['status', '--store', `raft://${address}`])).toMatchObject({
      status: 1,
      err: expect.stringContaining('Waiting for 1 more'),
    })
    expect((await fetch(`http://${address}/health/live`)).status).toBe(200)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 0, out: '' })
  })

  test('R1 status and doctor find replicas that each run alone behind one address', async () => {
    const replicas = [await member({ name: 'a' }), await member({ name: 'b' })]
    for (const { running } of replicas) await running.prints(/serves/)
    let turn = 0
    await using balancer = createServer((socket) => {
      const { hostname, port } = new URL(`http://${replicas[turn++ % replicas.length]?.address}`)
      pipeline(socket, connect(Number(port), hostname), socket, () => undefined)
    }).listen(0, '127.0.0.1')
    await once(balancer, 'listening')
    const ask = (command: string) => alonce([command, '--store', `raft://127.0.0.1:${(balancer.address() as AddressInfo).port}`])
    for (const command of ['status', 'doctor'])
      expect(await ask(command)).toMatchObject({ status: 1, out: expect.stringContaining('several servers') })
    replicas.pop()
    expect(await ask('status')).toMatchObject({ status: 0 })
  })

  test('R1 another cluster’s member, for a client and for a server; a copy of a folder', async () => {
    const [a, b] = [await member({ name: 'a' }), await member({ name: 'b' })]
    for (const { running } of [a, b]) await running.prints(/serves/)
    const both = patientStore(`${a.address},${b.address}`)
    await expect.poll(() => both.read(lockKey('a'), { timeoutMs: 300 }).catch(String)).toContain('runs alone')
    const status = await alonce(['status', '--store', `raft://${a.address},${b.address}`])
    expect(status).toMatchObject({ status: 1, out: expect.stringContaining('runs alone') })
    await killed(b.running)
    const moved = await member({ ...b, flags: ['--join', a.address] })
    expect((await moved.running.ended()).err).toMatch(
      new RegExp(`${a.address} belongs to cluster \\w+, this folder to \\w+. Nothing was exchanged.* --data`),
    )
    const data = newFolder()
    cpSync(b.data, data, { recursive: true })
    await (await member(b)).running.prints(/serves/)
    const copy = await (await member({ name: 'b', data })).running.ended()
    expect(copy.err).toContain(`belongs to member b, and ${b.address} is running with it`)
    // Of two clusters, the one that starts later may be the right one: systemd must try again.
    expect([copy.status, (await moved.running.ended()).status]).toEqual([2, 1])
    expect(await statusOf(a)).toMatchObject({ status: 'ready' })
  })

  test('R1 the first server comes back empty, with its first line: it serves nobody, and commands ask the others', async () => {
    // It tells another name than the others are given, as a server that listens on 0.0.0.0 does.
    const address = await newAddress()
    const first = await member({ name: 'a', address, flags: ['--address', address.replace('127.0.0.1', 'localhost')] })
    const flags = ['--join', address]
    const [b, c] = [await member({ name: 'b', flags }), await member({ name: 'c', flags })]
    for (const each of [b, c]) await expect.poll(() => votersAt(each).catch(String)).toBe('a b c')
    await pay(patientStore(first.address), 'first')
    await killed(first.running)
    const a = await member({ ...first, data: newFolder() })
    await a.running.prints(/takes this server for one of its members.*--join/)
    const begin = { method: 'POST', body: '{"owner":"x"}' }
    expect((await fetch(`http://${a.address}/v1/operations/charge/p1/begin`, begin)).status).toBe(503)
    expect((await fetch(`http://${a.address}/health/ready`)).status).toBe(503)
    await (await member({ name: 'd', flags })).running.prints(/Waiting for the leader/)
    const url = `raft://${a.address},${b.address},${c.address}`
    expect(await alonce(['status', '--store', url])).toMatchObject({ status: 1, out: expect.stringContaining('not answered') })
    expect(await alonce(['status', '--store', `raft://${a.address}`])).toMatchObject({ status: 1 })
    await expect.poll(async () => (await alonce(['backup', join(newFolder(), 'b'), '--store', url])).out).toContain('1 record')
    expect(await votersAt(a)).toBe('a')

    // After a power cut it starts first. The others refuse to start, and call only once.
    await Promise.all([a, b, c].map(({ running }) => killed(running)))
    const early = await member(a)
    await early.running.prints(/serves/)
    expect((await (await member(b)).running.ended()).err).toContain('belongs to cluster')
    expect((await fetch(`http://${a.address}/v1/operations/charge/p1/begin`, begin)).status).toBe(503)
    await early.running.prints(/takes this server for one of its members/)
    expect((await fetch(`http://${a.address}/v1/backup`)).status).toBe(503)
  })

  test('R4 R19 an emptied disk: the printed command replaces it; a removed member is told, and stops', async () => {
    const { members, store, url } = await three()
    const [a, b, c] = members
    await pay(store, 'first')
    await killed(a.running)
    const emptied = await member({ ...a, data: newFolder() })
    const [, command = ''] = await emptied.running.prints(/The cluster knows a, and this folder is empty.*place: alonce (.*)\n/)
    expect(await alonce(['status', '--store', url])).toMatchObject({
      status: 1,
      out: expect.stringContaining('has not answered'),
    })
    expect(await alonce([...command.split(' '), '--store', url, '--yes'])).toMatchObject({ status: 0 })
    await expect.poll(() => statusOf(emptied)).toMatchObject({ status: 'ready', records: 1 })
    expect(await votersAt(emptied)).toBe('a b c')
    expect(await alonce(['members', 'remove', 'c', '--store', `raft://${b.address}`, '--yes'])).toMatchObject({ status: 0 })
    expect(await c.running.ended()).toMatchObject({ status: 2, err: expect.stringContaining('Member c was removed') })
    expect(await pay(store, 'second')).toBe('first')
  })

  test('R19 a member that has missed a removal leaves the server alone that has that address now', async () => {
    const [a, b, c] = await leaderFirst((await three()).members)
    const d = await member({ name: 'd', flags: ['--join', a.address] })
    await expect.poll(() => votersAt(a)).toBe('(d) a b c')
    await killed(c.running)
    const replace = ['members', 'replace', b.name, '--by', d.address, '--store', `raft://${a.address}`, '--yes']
    expect(await alonce(replace)).toMatchObject({ status: 0 })
    await b.running.ended()
    const other = await member({ name: 'other', address: b.address })
    expect(await pay(patientStore(other.address), 'first')).toBe('first')
    await (await member(c)).running.prints(/ leads\./)
    expect(await statusOf(other)).toMatchObject({ status: 'ready' })
  })

  test('the majority is lost: recover goes on with one folder, and clients follow', async () => {
    const { members, store } = await three()
    const [a, b, c] = members
    await pay(store, 'first')
    await expect.poll(() => statusOf(a)).toMatchObject({ status: 'ready' })
    await Promise.all([killed(b.running), killed(c.running)])
    await a.running.prints(
      /No leader: 1 of 3 members answers; b has not answered since \d\d:\d\d.* until 1 more is back.*alonce recover --help/,
    )
    expect((await alonce(['recover', '--data', b.data, '--accept-loss'])).err).toContain('Member a of this cluster is running')
    await killed(a.running)
    expect(await alonce(['recover', '--data', a.data, '--accept-loss'])).toMatchObject({ status: 0 })
    await (await member(a)).running.prints(/grants nothing for \d+ s/)
    expect(await pay(store, 'second')).toBe('first')
    expect(await statusOf(a)).toMatchObject({ isRestored: true })
    expect((await alonce(['recover', '--data', b.data, '--accept-loss'])).err).toContain('was restored from this one')
  })

  test('recover refuses beside a member that only the folder’s seat knows, as that of a newcomer whose log is behind', async () => {
    const first = await member({ name: 'a' })
    await pay(patientStore(first.address), 'first')
    await killed(first.running)
    const behind = newFolder()
    cpSync(first.data, behind, { recursive: true })
    const a = await member(first)
    const d = await member({ name: 'd', flags: ['--join', a.address] })
    await expect.poll(() => votersAt(d)).toBe('(d) a')
    await killed(a.running)
    const disk = await nodeDisk(behind)
    const [own, newcomers] = [await readIdentity(disk), await readIdentity(await nodeDisk(d.data))]
    if (!own.seat || !newcomers.seat) throw new Error('Both have a seat')
    await writeIdentity(disk, { ...own, seat: { ...own.seat, group: newcomers.seat.group } })
    expect((await alonce(['recover', '--data', behind, '--accept-loss'])).err).toContain('Member d of this cluster is running')
  })

  test('a pause: another leads meanwhile', async () => {
    const { members, store } = await three()
    const [leader, other] = await leaderFirst(members)
    await pay(store, 'first')
    leader.running.signal('SIGSTOP')
    expect(await pay(store, 'second')).toBe('first')
    await expect(patientStore(leader.address).read(lockKey('a'), { timeoutMs: 2100 })).rejects.toThrow('does not answer')
    expect((await statusOf(other)).leader).not.toBe(leader.name)
    leader.running.signal('SIGCONT')
    await leader.running.prints(/This process was stopped for \d+ s/)
  })
})
