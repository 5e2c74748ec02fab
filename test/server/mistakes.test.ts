import { constants } from 'node:os'
import { expect, test } from 'vitest'
import { LogFailure } from '../../lib/raft/log/failure.ts'
import { readCertificate } from '../../lib/server/certificates.ts'
import { folderError, listenError } from '../../lib/server/mistakes.ts'

// After a wrong option, systemd does not start the server again.
test.each(['ENFILE', 'EMFILE', 'ENOMEM', 'ENOBUFS'])('%s at the start may pass, and is no wrong option', (code) => {
  expect(folderError('data', { code })).toMatchObject({ code: 'STORE_UNAVAILABLE' })
  expect(listenError('127.0.0.1:1', { code })).toMatchObject({ code: 'STORE_UNAVAILABLE' })
})

test.each(['EAI_AGAIN', 'EADDRNOTAVAIL'])('%s may pass when the network is up', (code) => {
  expect(listenError('db1:7420', { code })).toMatchObject({ code: 'STORE_UNAVAILABLE' })
})

test.skipIf(process.platform !== 'linux')('a certificate whose disk fails is no wrong option (Linux only)', async () => {
  const failing = '/proc/self/mem'
  await expect(readCertificate({ cert: failing, key: failing, ca: failing })).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
})

test('a quota is a lack of room, though Node has no name for it', () => {
  expect(folderError('data', { code: 'UNKNOWN', errno: -constants.errno.EDQUOT }).message).toContain('No room')
})

test('a log without file descriptors does not ask for room', () => {
  const failure = new LogFailure('LOG_FULL', 'open', { cause: { code: 'EMFILE' }, shortage: 'open-files' })
  expect(folderError('data', failure).message).toMatch(/Too many open files.*EMFILE/)
})
