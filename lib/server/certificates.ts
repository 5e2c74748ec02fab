import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { createSecureContext } from 'node:tls'
import { DAY_MS } from '../records/time.ts'
import { certificateError } from './mistakes.ts'
import type { ServerEvent, TlsFiles } from './options.ts'

const WARNING_DAYS = [0, 1, 7, 30]
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2'

export interface Certificate {
  /** The contents of the files. */
  readonly pem: TlsFiles
  readonly subject: string
  readonly endsAtMs: number
  /** A member is a client of the others. */
  readonly isForClients: boolean
}

/** @throws AlonceError `CONFIG_INVALID` */
export async function readCertificate(files: TlsFiles, known?: Certificate): Promise<Certificate> {
  try {
    // In turn: on a mount that hangs, each read keeps one of the four threads that the log needs too.
    const cert = await readFile(files.cert, 'utf8')
    const key = await readFile(files.key, 'utf8')
    const ca = await readFile(files.ca, 'utf8')
    if (known?.pem.cert === cert && known.pem.key === key && known.pem.ca === ca) return known
    const [own] = [new X509Certificate(cert), new X509Certificate(ca)]
    if (key === '') throw new Error('the key is empty')
    createSecureContext({ cert, key, ca })
    // That compares them only if they are of the same type.
    if (!own.checkPrivateKey(createPrivateKey(key))) throw new Error('the key is not that of the certificate')
    const { subject = '', validTo, keyUsage = [CLIENT_AUTH] } = own
    const isForClients = keyUsage.includes(CLIENT_AUTH)
    return { pem: { cert, key, ca }, subject: subject.replaceAll('\n', ', '), endsAtMs: Date.parse(validTo), isForClients }
  } catch (error) {
    throw certificateError(error)
  }
}

/** This member's certificate, as its files have it now. */
export class Certificates {
  current: Certificate
  readonly #files: TlsFiles
  readonly #report: (event: ServerEvent) => void
  #warnedDays: number | undefined
  #failures = 0
  #isReading = false

  constructor(files: TlsFiles, first: Certificate, report: (event: ServerEvent) => void) {
    this.#files = files
    this.current = first
    this.#report = report
  }

  /** Reads the files again, and warns of the end. @returns whether there is a new certificate */
  async refresh(nowMs: number): Promise<boolean> {
    if (this.#isReading) return false
    this.#isReading = true
    const before = this.current
    try {
      this.current = await readCertificate(this.#files, before)
      this.#failures = 0
    } catch (error) {
      // Not at the first time: certificate and key are replaced one after the other.
      if (++this.#failures === 2) this.#tell(`The old certificate stays in use. ${(error as Error).message}`)
    } finally {
      this.#isReading = false
    }
    const { subject, endsAtMs, isForClients } = this.current
    const end = `${subject} ${endsAtMs > nowMs ? 'ends' : 'has ended'} on ${new Date(endsAtMs).toISOString().slice(0, 10)}`
    const unfit = isForClients
      ? ''
      : ' It lacks the purpose clientAuth: in a cluster, replace it, or the others refuse this member’s next connection.'
    if (this.current !== before) this.#tell(`The new certificate is in use. ${end}.${unfit}`)
    const days = WARNING_DAYS.find((left) => endsAtMs - nowMs <= left * DAY_MS)
    if (days !== undefined && days !== this.#warnedDays)
      this.#tell(`The certificate ${end}. Replace ${this.#files.cert}: it is read again at once.`)
    this.#warnedDays = days
    return this.current !== before
  }

  #tell(message: string): void {
    this.#report({ event: 'certificate', message })
  }
}
