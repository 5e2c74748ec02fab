import type { LockAcquire, LockRenew, OnceBegin, OnceExtend } from '../../lib/records/command.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import type { Answered, Client, Held } from './client.ts'
import type { History } from './history.ts'
import { Leases } from './leases.ts'
import { textOf } from './models.ts'
import type { Profile } from './profile.ts'
import type { SeededRandom } from './random.ts'
import { Results } from './results.ts'
import type { Scheduler } from './scheduler.ts'
import { verify } from './violation.ts'

export interface WorkloadWorld {
  readonly scheduler: Scheduler
  readonly random: SeededRandom
  readonly profile: Profile
  readonly history: History
}

type Done = (reply?: Answered) => void

const leaseMs = 150
/** Short enough that some results expire during a run. */
const retainMs = 400

const keyOf = (kind: 'lock' | 'once', number: number): RecordKey => `${kind}${number}` as RecordKey

/** What the clients do: some release and complete, some stop without a word, some continue after their lease has expired. */
export class Workload {
  readonly #world: WorkloadWorld
  readonly #leases = new Leases()
  readonly #results = new Results()

  constructor(world: WorkloadWorld) {
    this.#world = world
  }

  /** One action after the other, with pauses, until the faults end. */
  live(client: Client): void {
    const { scheduler, random, profile } = this.#world
    if (scheduler.now > profile.horizonMs) return
    const again = (): void => scheduler.after(1 + random.below(30), () => this.live(client))
    const number = random.below(profile.keys)
    const dice = random.fraction()
    const { held, attempt } = client
    if (held && dice < 0.5) this.#useLock(client, held, again)
    else if (attempt && dice < 0.7) this.#useAttempt(client, attempt, again)
    else if (dice < 0.45) this.#acquire(client, keyOf('lock', number), again)
    else if (dice < 0.8) this.#begin(client, keyOf('once', number), again)
    else client.read(keyOf(random.pick(['lock', 'once']), number), again)
  }

  #acquire(client: Client, key: RecordKey, done: Done): void {
    this.#take(client, { type: 'lock.acquire', key, owner: client.newOwner(), leaseMs }, done)
  }

  #begin(client: Client, key: RecordKey, done: Done): void {
    this.#take(client, { type: 'once.begin', key, owner: client.newOwner(), leaseMs, retainMs }, done)
  }

  #take(client: Client, command: LockAcquire | OnceBegin, done: Done): void {
    const { key, owner } = command
    const asked = this.#world.scheduler.now
    client.execute(command, (reply) => {
      const { now } = this.#world.scheduler
      if (reply && 'result' in reply) verifyNone(this.#results.replayed(key, { fence: reply.fence, value: textOf(reply.result) }))
      if (reply?.outcome === 'acquired' || reply?.outcome === 'started') {
        const { fence } = reply
        verifyNone(this.#results.begun(key, fence, now))
        verifyNone(this.#leases.granted({ key, owner, fence, asked, since: now, until: asked + leaseMs }, now))
        client[reply.outcome === 'acquired' ? 'held' : 'attempt'] = { key, owner, fence }
      }
      done(reply)
    })
  }

  #prolong(client: Client, command: LockRenew | OnceExtend, done: Done): void {
    const until = this.#world.scheduler.now + leaseMs
    client.execute(command, (reply) => {
      if (reply?.outcome === 'renewed' || reply?.outcome === 'extended') this.#leases.renewed(command.key, command.owner, until)
      else if (command.type === 'lock.renew') client.held = undefined
      done()
    })
  }

  #useLock(client: Client, { key, owner, fence }: Held, done: Done): void {
    const { scheduler, random } = this.#world
    if (random.happens(0.5)) {
      this.#prolong(client, { type: 'lock.renew', key, owner, fence, leaseMs }, done)
      return
    }
    client.held = undefined
    // A third of the clients stop without releasing, as after a crash. The lease has to expire.
    if (random.happens(0.33)) {
      done()
      return
    }
    this.#leases.left(key, owner, scheduler.now)
    client.execute({ type: 'lock.release', key, owner }, done)
  }

  #useAttempt(client: Client, attempt: Held, done: Done): void {
    const { scheduler, random } = this.#world
    const { key, owner, fence } = attempt
    const dice = random.fraction()
    if (dice < 0.2) this.#prolong(client, { type: 'once.extend', key, owner, leaseMs }, done)
    else if (dice < 0.6) this.#complete(client, attempt, done)
    // A zombie: it continues after its lease has expired long ago.
    else if (dice < 0.75) scheduler.after(leaseMs * (1 + random.fraction()), () => this.#complete(client, attempt, done))
    else if (dice < 0.85) {
      this.#endLease(client, attempt)
      const beginLate = (): void => client.execute({ type: 'once.begin', key, owner, leaseMs, retainMs }, done)
      client.execute({ type: 'once.abandon', key, owner }, random.happens(0.4) ? beginLate : done)
    } else if (dice < 0.92) {
      // An operator clears the record while an attempt may be running.
      this.#results.forgetting(key, fence)
      this.#endLease(client, attempt)
      client.execute({ type: 'once.forget', key, owner: client.newOwner(), fence }, done)
    } else {
      // It stops without a word, as after a crash.
      client.attempt = undefined
      done()
    }
  }

  #complete(client: Client, attempt: Held, done: Done): void {
    const { scheduler, random, history } = this.#world
    const { key, owner } = attempt
    const [value, until] = [`by ${owner}`, scheduler.now + retainMs]
    const result = { form: 'value', codec: 'text', body: Buffer.from(value) } as const
    this.#endLease(client, attempt)
    client.execute({ type: 'once.complete', key, owner, result, retainMs }, (reply) => {
      // A completion names no fence, and a late duplicate of the begin may have got this owner a newer one.
      if (reply?.outcome === 'completed')
        verifyNone(this.#results.completed(key, { fence: history.stateAt(key, reply.index).fence, value, until }))
      // It abandons an attempt that may be completed by now.
      if (random.happens(reply ? 0.1 : 0.7)) client.execute({ type: 'once.abandon', key, owner }, done)
      else done(reply)
    })
  }

  /** From now on no other client may rely on this attempt's lease. */
  #endLease(client: Client, { key, owner }: Held): void {
    client.attempt = undefined
    this.#leases.left(key, owner, this.#world.scheduler.now)
  }

  /** After the faults: tries until it has the lock, or the operation has a result, and then until it has read the record. */
  untilServed(client: Client, [kind, number]: Parameters<typeof keyOf>, done: () => void): void {
    const { scheduler } = this.#world
    const [key, since] = [keyOf(kind, number), scheduler.now]
    // It stays with the member that has just served it: a limit of time must not depend on the luck of a search.
    const read = (): void => client.read(key, (isRead) => (isRead ? done() : scheduler.after(20, read)), 0)
    const ask = (): void => (kind === 'lock' ? this.#acquire(client, key, next) : this.#begin(client, key, next))
    const next: Done = (reply) => {
      const waitedMs = Math.round(scheduler.now - since)
      if (reply?.outcome === 'acquired' || reply?.outcome === 'completed') read()
      else if (client.attempt) this.#complete(client, client.attempt, next)
      else {
        verify(!reply || waitedMs < 20 * leaseMs, () => `${key} is still taken after ${waitedMs} ms, though no lease is renewed`)
        scheduler.after(20, ask)
      }
    }
    ask()
  }
}

const verifyNone = (problem: string | undefined): void => verify(problem === undefined, () => problem ?? '')
