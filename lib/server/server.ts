import type { AlonceError } from '../errors.ts'
import type { NodeObserver } from '../raft/node/ports.ts'
import { systemClock, systemLoop, systemRuntime } from '../runtime.ts'
import { endpointAt } from '../stores/raft/endpoint.ts'
import { addressesAt } from './addresses.ts'
import { Certificates, readCertificate } from './certificates.ts'
import { Desk } from './desk.ts'
import { MemoryBudget } from './http/memory.ts'
import { Problem } from './http/problem.ts'
import type { Site } from './http/router.ts'
import { Listener } from './listener.ts'
import { Lookout } from './lookout.ts'
import { type OpenFolder, openFolder } from './member.ts'
import { folderError, type Lack } from './mistakes.ts'
import type { ServerEvent, ServerSettings } from './options.ts'
import { handOverToReachable, succeed } from './peers/succession.ts'
import { refuseSuperseded } from './peers/survey.ts'
import { Transport } from './peers/transport.ts'
import { type Member, newState } from './service.ts'
import type { ServerStatus, Surroundings } from './status.ts'

export interface RunningServer {
  /** Where this machine reaches it. */
  readonly address: string
  /** As it was at the start. */
  readonly status: ServerStatus
  /** Resolves when it has stopped: with the reason, if it could not go on. */
  readonly ended: Promise<AlonceError | undefined>
  stop(): Promise<void>
}

type Report = (event: ServerEvent) => void

/** Resolves when the server is a member, and answers. `report` must not throw; `signal` ends a first start's wait. @throws AlonceError */
export async function startServer(settings: ServerSettings, report: Report, signal?: AbortSignal): Promise<RunningServer> {
  const certificates = settings.tls && new Certificates(settings.tls, await readCertificate(settings.tls), report)
  return new Server(settings, report, certificates).start(signal)
}

const LOOK_EVERY_MS = 250
const SURVEY_EVERY_MS = 1000
const CERTIFICATES_EVERY_MS = 1000

/** A member behind its port, from the start to the stop. The port is taken first: a second start must not make a folder. */
class Server implements Site, Surroundings {
  readonly settings: ServerSettings
  readonly data: string
  readonly transport: Transport
  readonly memory = new MemoryBudget(systemRuntime.timer)
  readonly certificates: Certificates | undefined
  lack: Lack | undefined
  readonly #report: Report
  readonly #listener: Listener
  readonly #ended = Promise.withResolvers<AlonceError | undefined>()
  readonly #timers: (() => void)[] = []
  #waitingFor = 'The server is starting.'
  #folder: OpenFolder | undefined
  #desk: Desk | undefined
  #handOvers = 0
  #stopping: Promise<void> | undefined

  constructor(settings: ServerSettings, report: Report, certificates: Certificates | undefined) {
    this.settings = settings
    this.data = settings.data
    this.certificates = certificates
    this.transport = new Transport(settings, (address) =>
      endpointAt(address, { secret: settings.secret, tls: certificates?.current.pem }),
    )
    this.#report = report
    this.#listener = new Listener(this, certificates?.current.pem)
  }

  async start(signal: AbortSignal | undefined): Promise<RunningServer> {
    const { local, told } = addressesAt(this.settings, await this.#listener.listen(this.settings.listen))
    this.#timers.push(systemLoop.every(CERTIFICATES_EVERY_MS, () => void this.#refreshCertificate()))
    try {
      const member = await this.#open(told, signal)
      const status = await this.#serve(member).status()
      if (member.node.failure) throw folderError(this.data, member.node.failure)
      member.node.onFailure = (error) => void this.#stop(folderError(this.data, error))
      if (status.status === 'recovering') this.#report({ event: 'recovering', message: status.problem ?? '' })
      return { address: local, status, ended: this.#ended.promise, stop: () => this.#stop() }
    } catch (error) {
      await this.#stop()
      throw error
    }
  }

  async #open(address: string, signal: AbortSignal | undefined): Promise<Member> {
    const state = newState(systemRuntime.timer)
    const { machine } = state
    const observer: NodeObserver = {
      full: (_, neededBytes, shortage) => {
        this.lack = shortage && { shortage, neededBytes }
      },
      snapshotDamaged: () => {
        const message = `The snapshot in ${this.settings.data} is damaged. The member goes on, and writes a new one from its memory after the cluster’s next write. Do not stop it before you have a backup. Then replace its disk.`
        this.#report({ event: 'disk-damaged', message })
      },
      callbackFailed: (error) => this.onError(error),
    }
    const onWaiting = (message: string): void => {
      this.#waitingFor = message
      this.#report({ event: 'waiting', message })
    }
    const founding = { timeMs: systemClock.wall() }
    this.#folder = await openFolder(this.settings, { address, machine, observer, founding, onWaiting, signal }, this.transport)
    return { ...state, node: this.#folder.node }
  }

  #serve(member: Member): Desk {
    const desk = new Desk(member, this)
    const lookout = new Lookout(member.node, this, this.#report)
    const look = (): void => {
      this.transport.ping()
      lookout.look(desk.look())
    }
    this.#desk = desk
    this.transport.onEnded = (id) => void succeed(member.node, id, systemRuntime.timer)
    this.#timers.push(systemLoop.every(LOOK_EVERY_MS, look))
    const survey = (): void => void refuseSuperseded(this.transport, member.node.group).catch((error) => this.#stop(error))
    this.#timers.push(systemLoop.every(SURVEY_EVERY_MS, survey))
    look()
    return desk
  }

  desk(): Desk {
    if (this.#desk) return this.#desk
    throw new Problem('unavailable', this.#waitingFor)
  }

  onError(error: unknown): void {
    this.#report({ event: 'error', message: `A request has failed, and the server goes on: ${String(error)}` })
  }

  async #refreshCertificate(): Promise<void> {
    const { certificates } = this
    if (certificates && (await certificates.refresh(systemClock.wall()))) this.#listener.useCertificate(certificates.current.pem)
    const hasEnded = certificates !== undefined && certificates.current.endsAtMs < systemClock.wall()
    if (hasEnded && this.#folder) await handOverToReachable(this.#folder.node, this.transport, this.#handOvers++)
  }

  #stop(failure?: AlonceError): Promise<void> {
    this.#stopping ??= this.#close(failure)
    return this.#stopping
  }

  async #close(failure: AlonceError | undefined): Promise<void> {
    if (failure) this.#report({ event: 'failed', message: failure.message })
    await this.#desk?.close()
    for (const cancel of this.#timers) cancel()
    this.transport.close()
    this.#desk?.forwarder.follow()
    await this.#listener.close()
    await this.#folder?.close().catch((error) => this.onError(error))
    this.#ended.resolve(failure)
  }
}
