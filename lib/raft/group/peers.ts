import type { MemberId } from '../core/entry.ts'
import type { PeerMessage } from '../node/ports.ts'
import type { GroupRecord, Newcomer } from './record.ts'

/** What a process says of itself, when it asks and when it answers: the handshake. Plain JSON. */
export interface Hello extends Newcomer {
  /** The founders' addresses that it was started with, sorted. */
  readonly listed: readonly string[]
  /** The newest record that it knows; none while its folder is empty. */
  readonly group: GroupRecord | undefined
}

/** What a transport gives a member, besides `Network`. It has to make sure that the other side knows the cluster's secret. */
export interface Peers {
  /** The addresses of the founders, this one included. They found nothing once the folder has a cluster. */
  readonly members?: readonly string[] | undefined
  /** Instead of `members`: addresses of a cluster that exists. An empty folder then never founds one. */
  readonly join?: readonly string[] | undefined
  /** Gets a fresh `answer` of the process at `address`. Rejects, with the reason as its message, after a bounded time. */
  ask(address: string, own: Hello): Promise<Hello>
  /** From now on everything that arrives goes to `listener`, which replaces the one before. Before the first, answer nobody. */
  listen(listener: Listener): void
}

export interface Listener {
  hello(): Hello
  answer(asker: Hello): Hello
  /** `sender`: the hello of the connection. One without a record gets no message through: shake hands again. */
  receive(message: PeerMessage, sender: Hello): void
  /** Where to send a message for `id`. */
  addressOf(id: MemberId): string | undefined
}

export interface Round {
  readonly answers: readonly Hello[]
  readonly silent: readonly { readonly address: string; readonly reason: string }[]
}

/** Asks all at once. The answers are in the order of the addresses. */
export async function askAll(peers: Peers, addresses: readonly string[], own: Hello): Promise<Round> {
  const ask = async (address: string): Promise<Hello | Round['silent'][number]> => {
    try {
      return address === own.address ? own : await peers.ask(address, own)
    } catch (error) {
      return { address, reason: error instanceof Error ? error.message : String(error) }
    }
  }
  const replies = await Promise.all([...new Set(addresses)].map(ask))
  return { answers: replies.filter((reply) => 'diskId' in reply), silent: replies.filter((reply) => 'reason' in reply) }
}

/** The addresses that the operator gave, and those in a record. */
export const addressesOf = ({ members = [], join = [] }: Peers, group: GroupRecord | undefined): readonly string[] => [
  ...members,
  ...join,
  ...(group?.members.map(({ address }) => address) ?? []),
]
