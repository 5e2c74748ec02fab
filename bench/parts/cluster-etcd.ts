import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import { setTimeout as delay } from 'node:timers/promises'
import { type Contender, total } from './cluster-cycles.ts'

/** The requests of etcd's `concurrency.Mutex`, to the leader. Each client keeps its lease and its encoded requests: that favours etcd. */
export async function etcdOn(urls: readonly string[]): Promise<Omit<Contender, 'product'>> {
  const session = connect(await leaderOf(urls))
  const mutexes = new Map<string, Mutex>()
  let leases = 0
  const open = async (name: string): Promise<Mutex> => {
    const mutex = mutexOf(name, ++leases)
    await call(session, 'Lease/LeaseGrant', mutex.grant)
    mutexes.set(name, mutex)
    return mutex
  }
  return {
    async cycle(name) {
      const { lock, unlock } = mutexes.get(name) ?? (await open(name))
      if (!isDone(await call(session, 'KV/Txn', lock))) throw new Error(`etcd has not locked ${name}`)
      if (!isDone(await call(session, 'KV/DeleteRange', unlock))) throw new Error(`etcd has not unlocked ${name}`)
    },
    serverCpuMs: async () => 1000 * (await total(urls.map((url) => metric(url, 'process_cpu_seconds_total')))),
  }
}

async function metric(url: string, name: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  return Number(new RegExp(`^${name} (.+)$`, 'm').exec(text)?.[1])
}

async function leaderOf(urls: readonly string[]): Promise<string> {
  for (let tries = 0; tries < 300; tries++) {
    for (const url of urls) if ((await metric(url, 'etcd_server_is_leader')) === 1) return url
    await delay(100)
  }
  throw new Error('etcd has elected no leader')
}

type Mutex = Record<'grant' | 'lock' | 'unlock', Buffer>

/** The numbers of the fields are those of etcd's `rpc.proto`. */
function mutexOf(name: string, lease: number): Mutex {
  const key = `${name}/${lease}`
  const isAbsent = { 2: 1, 3: key, 5: 0 }
  const put = { 2: { 1: key, 3: lease } }
  const get = { 1: { 1: key } }
  const getOldest = { 1: { 1: `${name}/`, 2: `${name}0`, 3: 1, 5: 1, 6: 2 } }
  return {
    grant: framed({ 1: 3600, 2: lease }),
    lock: framed({ 1: isAbsent, 2: [put, getOldest], 3: [get, getOldest] }),
    unlock: framed({ 1: key }),
  }
}

interface Message {
  readonly [field: number]: number | string | Message | Message[]
}

const varint = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >> 7)])

const protobuf = (message: Message): number[] =>
  Object.entries(message).flatMap(([field, values]) =>
    [values].flat().flatMap((value) => {
      if (typeof value === 'number') return [8 * Number(field), ...varint(value)]
      const bytes = typeof value === 'string' ? Buffer.from(value) : protobuf(value)
      return [8 * Number(field) + 2, ...varint(bytes.length), ...bytes]
    }),
  )

function framed(message: Message): Buffer {
  const frame = Buffer.from([0, 0, 0, 0, 0, ...protobuf(message)])
  frame.writeUInt32BE(frame.length - 5, 1)
  return frame
}

/** Whether field 2 follows the header: `succeeded`, or `deleted`. It is left out when it is 0. */
const isDone = (response: Buffer): boolean => response[7 + response.readUInt8(6)] === 8 * 2

function call(session: ClientHttp2Session, method: string, frame: Buffer): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    const check = ({ 'grpc-status': status = '0', 'grpc-message': message }: IncomingHttpHeaders): void => {
      if (status !== '0') reject(new Error(`etcd, ${method}: ${message}`))
    }
    session
      .request({ ':method': 'POST', ':path': `/etcdserverpb.${method}`, 'content-type': 'application/grpc', te: 'trailers' })
      .on('response', check)
      .on('trailers', check)
      .on('error', reject)
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .on('end', () => resolve(Buffer.concat(chunks)))
      .end(frame)
  })
}
