import { exec } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test, vi } from 'vitest'
import { lockKey } from '../../lib/records/key.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { systemClock } from '../../lib/runtime.ts'
import { Certificates, readCertificate } from '../../lib/server/certificates.ts'
import { admit } from '../../lib/server/http/access.ts'
import { raftStore } from '../../lib/server/index.ts'
import { Forwarder } from '../../lib/server/peers/forwarder.ts'
import { askHello } from '../../lib/server/peers/hello.ts'
import { handOverToReachable } from '../../lib/server/peers/succession.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'
import { NO_BODY } from '../../lib/stores/raft/protocol.ts'
import { openStore } from '../../lib/stores/url.ts'
import { pay, three } from './cluster.ts'
import { alonce, embedded, newFolder } from './running.ts'

const page = readFileSync(join(import.meta.dirname, '../../docs/operate/cluster.md'), 'utf8')

/** By the commands of the operators' page. */
async function authority(days: number) {
  const cwd = newFolder()
  const [found = '', sign = ''] = page.match(/^openssl req (.*\\\n)*.*/gm) ?? []
  const issue = (lasting: number, more = '') => promisify(exec)(sign.replace('-days 365', `-days ${lasting} ${more}`), { cwd })
  await promisify(exec)(found, { cwd })
  await issue(days)
  return { issue, files: { cert: join(cwd, 'a.pem'), key: join(cwd, 'a.key'), ca: join(cwd, 'ca.pem') } }
}

test('members need a certificate of the authority, clients none; one near its end is named, and renewed without a restart', async () => {
  const { files, issue } = await authority(5)
  const { members, url } = await three(Object.entries(files).flatMap(([name, path]) => [`--tls-${name}`, path]))
  const [{ address, running }] = members
  await using store = await openStore(`${url.replace('raft', 'rafts')}?ca=${files.ca}`, { requestTimeoutMs: 60_000 })
  expect(await pay(store, 'first')).toBe('first')

  const [{ pem }, { pem: foreign }] = [await readCertificate(files), await readCertificate((await authority(5)).files)]
  const hello = (tls: object) => askHello(endpointAt(address, { tls: { ...tls, ca: pem.ca } })).catch(String)
  await expect.poll(() => hello(pem)).toMatchObject({ name: 'a' })
  for (const tls of [{}, foreign]) await expect.poll(() => hello(tls)).toContain('does not accept')
  const distrusting = raftStore({ servers: [address], tls: { ca: foreign.ca } })
  await expect(distrusting.read(lockKey('a'), { timeoutMs: 500 })).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })

  await running.prints(
    new RegExp(`The certificate CN=a ends on \\d{4}-\\d\\d-\\d\\d. Replace ${files.cert}: it is read again at once`),
  )
  await issue(365)
  await running.prints(/The new certificate is in use/)
  const shown = await promisify(exec)(`openssl s_client -connect ${address} < /dev/null`)
  expect(shown.stdout).toContain(readFileSync(files.cert, 'utf8'))
  expect(await pay(store, 'second')).toBe('first')
})

test('a follower connects to its leader with the authority that it has now: that may have been exchanged', async () => {
  const [old, now] = [await readCertificate((await authority(5)).files), await readCertificate((await authority(5)).files)]
  const leader = createServer(now.pem).listen(0, '127.0.0.1')
  onTestFinished(() => void leader.close())
  await once(leader, 'listening')
  let upgrades = 0
  leader.on('upgrade', (_, socket) => {
    upgrades++
    socket.destroy()
  })
  const address = `127.0.0.1:${(leader.address() as AddressInfo).port}`
  let tls = old.pem
  const node = { id: 1, lead: 2, group: { members: [1] } }
  const transport = { addressOf: () => address, endpointAt: () => endpointAt(address, { tls }) }
  const forwarder = new Forwarder(node as never, transport as never, () => expect.unreachable())
  await forwarder.ask('read', NO_BODY)
  expect(upgrades).toBe(0)
  tls = now.pem
  await forwarder.ask('read', NO_BODY)
  expect(upgrades).toBe(1)
})

test('the page’s certificates pass the strict check, which Python makes since 3.13', async () => {
  const { ca, cert } = (await authority(5)).files
  expect((await promisify(exec)(`openssl verify -x509_strict -CAfile ${ca} ${cert}`)).stdout).toContain('OK')
})

test('commands name a forgotten authority and a certificate near its end; recover sees a member behind TLS', async () => {
  const [{ files: tls }, data] = [await authority(5), newFolder()]
  const a = await embedded({ name: 'a', data, tls })
  const b = await embedded({ name: 'b', join: [a.address], tls })
  const misnamed = `rafts://${a.address},${b.address.replace('127.0.0.1', 'localhost')}?ca=${tls.ca}`
  expect
    .soft(await alonce(['status', '--store', misnamed]))
    .toMatchObject({ status: 1, out: expect.stringContaining('name this host') })
  expect.soft((await alonce(['status', '--store', `rafts://${a.address}`])).err).toContain('?ca=')
  expect.soft((await alonce(['doctor', '--store', `rafts://${a.address}?ca=${tls.ca}`])).out).toMatch(/warning +raft.certificate/)
  await a.stop()
  expect((await alonce(['recover', '--data', data, '--accept-loss'])).err).toContain('A server is running at')
})

test('it warns 30, 7 and 1 days before the end, and at the end; a damaged file changes nothing', async () => {
  const { files } = await authority(40)
  const first = await readCertificate(files)
  const warned: number[] = []
  let daysLeft = 40
  const certificates = new Certificates(files, first, () => warned.push(daysLeft))
  for (; daysLeft > -3; daysLeft--) await certificates.refresh(first.endsAtMs - daysLeft * DAY_MS)
  expect(warned).toEqual([30, 7, 1, 0])
  writeFileSync(files.key, '')
  expect(await certificates.refresh(0)).toBe(false)
  expect(certificates.current).toBe(first)
})

test('a key of another type than the certificate changes nothing: no handshake would work', async () => {
  const { files } = await authority(40)
  const certificates = new Certificates(files, await readCertificate(files), () => undefined)
  writeFileSync(files.key, generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' }))
  expect(await certificates.refresh(0)).toBe(false)
})

test.each([
  ['serverAuth', true],
  ['serverAuth,clientAuth', false],
])('a new certificate for %s is told as one that members refuse: %s', async (purposes, isTold) => {
  const [{ files, issue }, told] = [await authority(40), [] as string[]]
  const certificates = new Certificates(files, await readCertificate(files), ({ message }) => told.push(message))
  await issue(40, `-addext extendedKeyUsage=${purposes}`)
  await certificates.refresh(0)
  expect(told.map((message) => message.includes('clientAuth'))).toEqual([isTold])
})

test('a leader whose certificate has ended hands over to the member that clients can connect to', async () => {
  const { files } = await authority(40)
  const start = async (name: string, more = {}) => {
    const cwd = newFolder()
    cpSync(dirname(files.ca), cwd, { recursive: true })
    const { address } = await embedded({ name, ...more, tls: { ...files, cert: join(cwd, 'a.pem') } })
    const end = () =>
      promisify(exec)(
        'openssl req -new -key a.key -subj /CN=a | openssl x509 -req -CA ca.pem -CAkey ca.key -days 0 -out ended.pem && mv ended.pem a.pem',
        { cwd },
      )
    return { name, address, end, url: `rafts://${address}?ca=${files.ca}` }
  }
  const a = await start('a')
  const members = [a, await start('b', { join: [a.address] }), await start('c', { join: [a.address] })]
  const statusAt = async ({ url } = a) => JSON.parse((await alonce(['status', '--json', '--store', url])).out)
  await expect.poll(() => statusAt()).toMatchObject({ members: [{ voter: true }, { voter: true }, { voter: true }] })
  const { leader } = await statusAt()
  const sound = members.findLast(({ name }) => name !== leader) ?? a
  await Promise.all(members.filter((member) => member !== sound).map(({ end }) => end()))
  await expect.poll(() => statusAt(sound)).toMatchObject({ role: 'leader' })
  await using store = await openStore(sound.url, { requestTimeoutMs: 60_000 })
  expect(await pay(store, 'paid')).toBe('paid')
})

test.each([
  [2000, []],
  [DAY_MS / 2, [2, 3]],
])(
  'but only if that one’s lasts, or connected clients would be shut out too; and not always to one, which may be slow: %i ms',
  async (leftMs, tried) => {
    const { files } = await authority(5)
    const [{ pem: tls, endsAtMs }, { address }] = [await readCertificate(files), await embedded({ tls: files })]
    using _ = vi.spyOn(systemClock, 'wall').mockReturnValue(endsAtMs - leftMs)
    const [voters, transferLeadership] = [[1, 2, 3], vi.fn()]
    const group = { members: voters.map((id) => ({ id, address })) }
    const node = { id: 1, group, status: () => ({ role: 'leader', configuration: { voters } }), transferLeadership }
    const transport = { outgoing: { get: () => ({ answers: true }) }, endpointAt: () => endpointAt(address, { tls }) }
    for (const turn of [0, 1]) await handOverToReachable(node as never, transport as never, turn)
    expect(transferLeadership.mock.calls.flat()).toEqual(tried)
  },
)

test('a resumed session without a certificate is no member’s, though Node 22.18 calls it authorized', () => {
  const request = { headers: {}, socket: { authorized: true, getPeerX509Certificate: () => undefined } }
  expect(() => admit(request as never, 'members', { tls: {} } as never)).toThrow('needs a certificate')
})

test('a file that hangs is not read again meanwhile: that would take the threads that the log needs', async () => {
  const { files } = await authority(40)
  const certificates = new Certificates(files, await readCertificate(files), () => undefined)
  rmSync(files.key)
  await promisify(exec)(`mkfifo ${files.key}`)
  const hanging = certificates.refresh(0)
  const next = await Promise.race([certificates.refresh(0), new Promise((resolve) => setImmediate(resolve, 'hangs too'))])
  await writeFile(files.key, '')
  expect([next, await hanging]).toEqual([false, false])
})
