import type { AlonceError } from '../errors.ts'
import type { NodeObserver } from '../raft/node/ports.ts'
import { sleep, systemClock, systemLoop, systemRuntime } from '../runtime.ts'
import { backupOf } from './backup.ts'
import { type Ask, Connections } from './connections.ts'
import { Listener } from './listener.ts'
import { type OpenFolder, openFolder } from './member.ts'
import { Metrics } from './metrics.ts'
import { diskFull, folderError, paused } from './mistakes.ts'
import type { ServerEvent, ServerSettings } from './options.ts'
import { bare, type Member, newState, serve } from './service.ts'
import { freeBytesIn, type ServerStatus, statusOf } from './status.ts'

export interface RunningServer {
  /** Where this machine reaches it. */
  readonly address: string
  /** As it was at the start. */
  readonly status: ServerStatus
  /** Resolves when it has stopped: with the reason, if it could not go on. */
  readonly ended: Promise<AlonceError | undefined>
  stop(): Promise<void>
}

/** Resolves when the server answers. `report` must not throw. @throws AlonceError */
export const startServer = (settings: ServerSettings, report: (event: ServerEvent) => void): Promise<RunningServer> =>
  new Server(settings, report).start()

const LOOK_EVERY_MS = 250
/** Shorter than a client's patience. */
const PAUSE_MS = 2000
const DRAIN_STEP_MS = 5

/** A member behind its port, from the start to the stop. */
class Server {
  readonly #settings: ServerSettings
  readonly #report: (event: ServerEvent) => void
  readonly #listener = new Listener()
  readonly #metrics = new Metrics()
  readonly #ended = Promise.withResolvers<AlonceError | undefined>()
  #folder: OpenFolder | undefined
  #stopping: Promise<void> | undefined
  #stopLooking: (() => void) | undefined
  #awakeAtMs = Number.POSITIVE_INFINITY
  #neededBytes: number | undefined
  #commandsUnderWay = 0

  constructor(settings: ServerSettings, report: (event: ServerEvent) => void) {
    this.#settings = settings
    this.#report = report
  }

  async start(): Promise<RunningServer> {
    const address = await this.#listener.listen(this.#settings.listen)
    try {
      const member = await this.#open(address)
      const status = await this.#status(member)
      if (member.node.failure) throw folderError(this.#settings.data, member.node.failure)
      this.#serve(member)
      if (status.status === 'recovering') this.#report({ event: 'recovering', message: status.problem ?? '' })
      return { address, status, ended: this.#ended.promise, stop: () => this.#stop() }
    } catch (error) {
      await this.#stop()
      throw error
    }
  }

  async #open(address: string): Promise<Member> {
    const { data, name } = this.#settings
    const { machine, waiters } = newState(systemRuntime.timer)
    const observer: NodeObserver = {
      full: (isFull, neededBytes) => void this.#onRoom(isFull ? neededBytes : undefined),
      callbackFailed: (error) => this.#onError(error),
    }
    this.#folder = await openFolder(data, { name, address, machine, observer, founding: { timeMs: systemClock.wall() } })
    return { node: this.#folder.node, machine, waiters }
  }

  #serve(member: Member): void {
    const ask = this.#counted(member)
    const connections = new Connections(ask, () => this.#noticePause())
    member.node.onFailure = (error) => void this.#stop(folderError(this.#settings.data, error))
    this.#awakeAtMs = systemClock.monotonic()
    this.#stopLooking = systemLoop.every(LOOK_EVERY_MS, () => this.#noticePause())
    this.#listener.served = {
      settings: this.#settings,
      clusterId: member.node.group.clusterId,
      connections,
      ask,
      status: () => this.#status(member),
      metrics: async () =>
        this.#metrics.text(await this.#status(member), { connections: connections.size, waiters: member.waiters.size }),
      backup: () => backupOf(member),
      onError: (error) => this.#onError(error),
    }
  }

  #counted(member: Member): Ask {
    return (kind, body, done) => {
      if (this.#stopping !== undefined) return done(bare('not-leader'))
      if (kind !== 'execute') return serve(member, { kind, body }, done)
      const sinceMs = systemClock.monotonic()
      this.#commandsUnderWay++
      serve(member, { kind, body }, (answer) => {
        this.#commandsUnderWay--
        this.#metrics.countCommand(answer.outcome, systemClock.monotonic() - sinceMs)
        done(answer)
      })
    }
  }

  #status(member: Member): Promise<ServerStatus> {
    return statusOf(member, { data: this.#settings.data, neededBytes: this.#neededBytes })
  }

  /**
   * After a pause the sockets hold requests that nobody waits for any more. Their deadlines have not passed, since the cluster's time has
   * stood still too, and they would take locks for nobody. So they go with their connections.
   */
  #noticePause(): void {
    const nowMs = systemClock.monotonic()
    const ms = nowMs - this.#awakeAtMs
    this.#awakeAtMs = nowMs
    if (ms < PAUSE_MS) return
    this.#listener.served?.connections.dropAll()
    this.#metrics.pauses++
    this.#report({ event: 'paused', message: paused(ms) })
  }

  async #onRoom(neededBytes: number | undefined): Promise<void> {
    const { data } = this.#settings
    this.#neededBytes = neededBytes
    const freeBytes = await freeBytesIn(data)
    if (neededBytes === undefined) this.#report({ event: 'disk-free', message: `There is room in ${data} again. Writes go on.` })
    else this.#report({ event: 'disk-full', message: diskFull(data, freeBytes, neededBytes) })
  }

  #onError(error: unknown): void {
    this.#report({ event: 'error', message: `A request has failed, and the server goes on: ${String(error)}` })
  }

  #stop(failure?: AlonceError): Promise<void> {
    this.#stopping ??= this.#drainAndClose(failure)
    return this.#stopping
  }

  async #drainAndClose(failure: AlonceError | undefined): Promise<void> {
    if (failure) this.#report({ event: 'failed', message: failure.message })
    // The member answers every command by its deadline.
    do await sleep(systemRuntime.timer, DRAIN_STEP_MS)
    while (this.#commandsUnderWay > 0)
    this.#stopLooking?.()
    await this.#listener.close()
    await this.#folder?.close().catch((error) => this.#onError(error))
    this.#ended.resolve(failure)
  }
}
