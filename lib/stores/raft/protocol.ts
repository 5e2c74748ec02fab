import type { IncomingMessage } from 'node:http'
import { crc32 } from 'node:zlib'
import { readable } from '../../check.ts'
import type { Share } from '../../records/command.ts'
import type { RecordKey } from '../../records/record.ts'
import type { Interval } from '../../records/time.ts'

/**
 * What the library and a server say to each other. A connection begins as an HTTP request that asks for an upgrade to `PROTOCOL`, so one
 * port and one check of the secret serve everybody. After that, frames go both ways (`frames.ts`), and answers come in any order.
 */
export const PROTOCOL = 'alonce/2'
export const CONNECT_PATH = '/v1/connect'
export const HELLO_HEADER = 'alonce-hello'
export const MIN_LEASE_MS = 100
export const MAX_RESULT_BYTES: number = 6 * 1024 * 1024
/** A large value gets the time that it needs at 8 Mbit/s. */
export const BYTES_PER_MS = 1000

/** In the answer to the upgrade, and again in a frame with the id 0 when the members change. */
export interface ServerHello {
  readonly clusterId: string
  readonly memberId: number
  /** Their addresses. */
  readonly members: readonly string[]
  /** 0 unless the cluster was founded by a restore. */
  readonly restoredAtMs: number
  /** The cluster whose backup it began with. */
  readonly restoredFrom?: string | undefined
}

const checksumOf = (hello: object): number => crc32(JSON.stringify(hello))

export const helloText = (hello: object): string =>
  Buffer.from(JSON.stringify({ ...hello, checksum: checksumOf(hello) })).toString('base64')

/** `undefined` if it is damaged. Earlier builds send no checksum. */
export const helloIn = ({ headers }: IncomingMessage): unknown =>
  readable(() => {
    const { checksum, ...hello } = JSON.parse(Buffer.from(String(headers[HELLO_HEADER]), 'base64').toString())
    return checksum === undefined || checksum === checksumOf(hello) ? hello : undefined
  })

/**
 * Their order is part of the protocol.
 *
 * | | the request's body | the answer's |
 * |---|---|---|
 * | `execute` | `encodeRequest` | `encodeReply` |
 * | `read` | a key; none to learn the time | `encodeRecord`; none if there is no record |
 * | `wait` | a `Wait` as JSON | none |
 * | `list` | a `ListRequest` as JSON | a `Listed` as JSON |
 */
export const REQUEST_KINDS = ['execute', 'read', 'wait', 'list'] as const
export type RequestKind = (typeof REQUEST_KINDS)[number]

/** Their order is part of the protocol. After `unknown` a command may have been applied; after those that follow it, it was not. */
export const OUTCOMES = ['done', 'unknown', 'not-leader', 'overloaded', 'disk-full', 'too-large', 'unreadable'] as const
export type Outcome = (typeof OUTCOMES)[number]

export interface Answer {
  readonly outcome: Outcome
  /** The cluster's time at a moment between request and answer. Only a leader tells it (R5). */
  readonly time?: Interval | undefined
  readonly body: Uint8Array
}

export const NO_BODY: Uint8Array = /* @__PURE__ */ new Uint8Array(0)

/** Answered when a write has made way for this waiter, or after `ms`. */
export interface Wait {
  readonly key: RecordKey
  readonly ms: number
  readonly owner?: string | undefined
  readonly share?: Share | undefined
}

export interface ListRequest {
  readonly prefix: string
  /** 0, or the `next` of the page before. */
  readonly cursor: number
}

export interface Listed {
  /** Keys, and records in base64. */
  readonly records: readonly (readonly [RecordKey, string])[]
  readonly next?: number | undefined
}

export const jsonBody = (value: Wait | ListRequest | Listed | ServerHello): Uint8Array => Buffer.from(JSON.stringify(value))

export const textOf = ({ buffer, byteOffset, byteLength }: Uint8Array): string =>
  Buffer.from(buffer, byteOffset, byteLength).toString()

/** The connection has failed. An `AlonceError` as the cause says that another try can't help. */
export interface Unanswered {
  readonly outcome: 'unanswered'
  readonly cause: unknown
  readonly wasSent: boolean
}

/** The client's way to a server: its only port. */
export interface Link {
  /** For messages: `raft://a:7420`. */
  readonly name: string
  /** Rises with everything that arrives: a server that is slow is not silent. */
  readonly heard: number
  /** Rises with each part of an answer that is not whole yet. */
  readonly downloadedBytes?: number
  /** Whether another member may take over at any moment. */
  readonly hasOthers?: boolean
  /**
   * Calls `done` once, and not during this call.
   *
   * @returns a function that gives the request up, and says whether it had been sent
   */
  send(kind: RequestKind, body: Uint8Array, done: (answer: Answer | Unanswered) => void): () => boolean
  /** A large answer has come in part. */
  readonly awaitsLarge?: boolean
  /** Ends the connection. The next request makes a new one. */
  reset(cause: Error): void
  /** Changes to a new connection, if one answers a request within this time. */
  tryAnother?(withinMs: number): void
  /** Also those to other members. */
  close?(): void
}
