import { configInvalid } from '../errors.ts'

/** Where a store is: a URL, taken apart. `name` is for messages: it has no password and no parameters. */
export type Address = { readonly kind: 'memory'; readonly name: string } | DynamoDBAddress | RaftAddress | DatabaseAddress

export interface DynamoDBAddress {
  readonly kind: 'dynamodb'
  readonly name: string
  readonly tableName: string
  readonly namespace: string | undefined
  readonly region: string | undefined
  readonly endpoint: string | undefined
}

export interface RaftAddress {
  readonly kind: 'raft'
  readonly name: string
  readonly servers: readonly string[]
  readonly secret: string | undefined
  readonly isSecure: boolean
  readonly caFile: string | undefined
}

export interface QuorumAddress {
  readonly kind: 'quorum'
  readonly name: string
  readonly members: readonly MemberAddress[]
  readonly keepMs: number | undefined
}

/** What has rows. */
export type DatabaseAddress = MemberAddress | QuorumAddress
export type MemberAddress =
  | { readonly kind: 'sqlite'; readonly name: string; readonly path: string }
  /** `url`: for the database's own client, without what is Alonce's. */
  | { readonly kind: 'postgres'; readonly name: string; readonly url: string; readonly table: string | undefined }
  | { readonly kind: 'redis'; readonly name: string; readonly url: string; readonly prefix: string | undefined }

/** A URL's parts. Alonce's own parameters are taken out of `url`. */
interface Parts {
  readonly url: string
  readonly place: string
  readonly own: { readonly [parameter: string]: string | undefined }
}

/** What the clients of PostgreSQL know. Any other name is a mistake, most likely, and would do nothing without a word. */
const POSTGRES_PARAMETERS = [
  'application_name',
  'channel_binding',
  'connect_timeout',
  'host',
  'options',
  'port',
  'sslcert',
  'sslkey',
  'sslmode',
  'sslnegotiation',
  'sslrootcert',
  'target_session_attrs',
  'uselibpqcompat',
]

const SCHEMES: { readonly [scheme: string]: (text: string) => Address } = {
  memory: (text) => {
    if (partsOf(text, []).place === '') return { kind: 'memory', name: 'memory:' }
    throw invalid('must be "memory:" alone: such a store has no name, and no other process sees it.')
  },
  sqlite: (text) => {
    const { place } = partsOf(text, [])
    const path = decoded(place.replace(/^\/\/(?=\/)/, ''))
    if (path !== '' && !/^(\/\/|:)/.test(path)) return { kind: 'sqlite', name: `sqlite:${path}`, path }
    throw invalid('must name a file after "sqlite:": "sqlite:./alonce.db", or "sqlite:/var/lib/app/alonce.db".')
  },
  postgres: postgresAddress,
  postgresql: postgresAddress,
  redis: redisAddress,
  rediss: redisAddress,
  dynamodb: (text) => {
    const { place, own } = partsOf(text, ['region', 'endpoint', 'namespace'])
    const tableName = decoded(place.replace(/^\/\//, ''))
    if (tableName === '') throw invalid('must name the table: "dynamodb://alonce?region=eu-central-1".')
    const { region, endpoint, namespace } = own
    return { kind: 'dynamodb', name: `dynamodb://${tableName}`, tableName, namespace, region, endpoint }
  },
  raft: (text) => raftAddress(text, 'raft'),
  rafts: (text) => raftAddress(text, 'rafts'),
  quorum: (text) => {
    const [, keep, rest = ''] = /^\s*(?:keepMs=(\d+)\s)?(.*)$/s.exec(text.slice('quorum:'.length)) ?? []
    const keepMs = keep === undefined ? undefined : Number(keep)
    const urls = rest.split(/\s+/).filter((url) => url !== '')
    if (new Set(urls).size < urls.length) throw invalid('names a database twice in its quorum. Name each member once.')
    if (urls.some((url) => SEVERAL.test(url) || /[,;]$/.test(url))) throw noQuorum()
    const members = urls.map(memberAddress)
    const databases = members.filter(
      (member) => member.kind === 'sqlite' || member.kind === 'postgres' || member.kind === 'redis',
    )
    if (urls.length < 3 || urls.length > 9 || databases.length < members.length) throw noQuorum()
    return { kind: 'quorum', name: `quorum of ${databases.map(({ name }) => name).join(', ')}`, members: databases, keepMs }
  },
}

/** A second URL within the first. */
const SEVERAL = /\S\s*[\s,;](sqlite:|[a-z]+:\/\/)/i

const noQuorum = () =>
  invalid('must have 3 to 9 databases in its quorum, and spaces between them: "quorum: postgres://… postgres://… redis://…".')

/** Which schemes there are, for messages. */
const KNOWN = '"sqlite:", "postgres://", "redis://", "rediss://", "dynamodb://", "raft://", "rafts://", "quorum:" or "memory:"'

/** @throws AlonceError `CONFIG_INVALID`, without the URL: it may have a password */
export function addressOf(url: string | undefined): Address {
  if (url === undefined || url === '')
    throw invalid(`is ${url === '' ? 'empty' : 'undefined'}: the environment variable ALONCE_URL, or your own, is not set.`)
  const scheme = typeof url === 'string' ? /^\s*([a-z]+):/i.exec(url)?.[1]?.toLowerCase() : undefined
  if (scheme !== undefined && scheme !== 'quorum' && SEVERAL.test(url))
    throw invalid('names several stores. They need "quorum:" in front.')
  if (scheme !== undefined && Object.hasOwn(SCHEMES, scheme))
    return SCHEMES[scheme]?.(scheme + url.trim().slice(scheme.length)) as Address
  throw invalid(`must begin with ${KNOWN}${scheme === undefined ? '' : `, not with "${scheme}:"`}.`)
}

function memberAddress(url: string, index: number): Address {
  if (url.startsWith('keepMs'))
    throw invalid(
      'must have keepMs once, in whole milliseconds, and before its members: "quorum: keepMs=2592000000 postgres://… …".',
    )
  if (!url.includes(':')) throw invalid(`has no URL as member ${index + 1} of its quorum. Is an environment variable not set?`)
  return addressOf(url)
}

function postgresAddress(text: string): Address {
  const { url, own } = partsOf(text, ['table'], POSTGRES_PARAMETERS)
  const name = serverName(url)
  // Beside `?host=`, `pg` keeps the port and `postgres` drops it: two processes would reach two servers.
  const { port, searchParams } = new URL(url)
  const isLost = port !== '' && searchParams.has('host') && !searchParams.has('port')
  return { kind: 'postgres', name, url: isLost ? `${url}&port=${port}` : url, table: own['table'] }
}

function redisAddress(text: string): Address {
  const { url, own } = partsOf(text, ['prefix'])
  const name = serverName(url)
  // `ioredis` would go on in database 0, of the first server.
  if (!/^\w+:\/\/[^/,]+(\/\d*)?$/.test(name))
    throw invalid('must have one server, and after it the number of a database, or nothing. Several need "quorum:" in front.')
  return { kind: 'redis', name, url, prefix: own['prefix'] }
}

function raftAddress(text: string, scheme: 'raft' | 'rafts'): Address {
  const isSecure = scheme === 'rafts'
  const { place, own } = partsOf(text, isSecure ? ['ca'] : [])
  const [, secret, servers] = /^\/\/(?::?(.*)@)?([^/@]+)\/?$/.exec(place) ?? []
  if (servers === undefined) throw invalid('must name the servers: "raft://127.0.0.1:7420", or "raft://:SECRET@a:7420,b:7420".')
  const name = `${scheme}://${servers}`
  return { kind: 'raft', name, servers: servers.split(','), secret: secret && decoded(secret), isSecure, caFile: own['ca'] }
}

const UNESCAPED = 'has a password with "/", "?", "#" or "%" in it, most likely: write them as %2F, %3F, %23 and %25.'

/** `own`: the parameters that are Alonce's; `others`: those that stay for the database's client. */
function partsOf(text: string, own: readonly string[], others: readonly string[] = []): Parts {
  // Before anything of it can get into a message.
  if (/^[a-z]+:\/\/[^/?#]*([/?#].*|%(?![\da-f]{2})[^/?#]*)@/is.test(text)) throw invalid(UNESCAPED)
  const [before = '', query = ''] = text.split(/\?(.*)/s)
  const pairs = query.split('&').filter((pair) => pair !== '')
  const nameOf = (pair: string): string => pair.split('=', 1)[0] ?? ''
  const known = [...own, ...others]
  const unknown = pairs.map(nameOf).find((name) => !known.includes(name))
  if (unknown !== undefined)
    throw invalid(
      `has the unknown parameter "${unknown}". ${known.length === 0 ? 'It takes none' : `It takes ${known.join(', ')}`}.`,
    )
  const rest = pairs.filter((pair) => !own.includes(nameOf(pair)))
  // It would be taken for a part of the value before it.
  const hidden = own.find((name) => query.includes(`?${name}=`))
  if (hidden !== undefined)
    throw invalid(
      `has a second "?", before "${hidden}". Write "&" there, or remove it if this URL has been in use: it was ignored.`,
    )
  return {
    url: rest.length === 0 ? before : `${before}?${rest.join('&')}`,
    place: before.slice(before.indexOf(':') + 1),
    own: valuesOf(new URLSearchParams(pairs.filter((pair) => own.includes(nameOf(pair))).join('&'))),
  }
}

/** They say where the records are: in another place, everything would run again. */
function valuesOf(parameters: URLSearchParams): Parts['own'] {
  for (const [name, value] of parameters) {
    if (value === '') throw invalid(`has no value for "${name}". Is an environment variable not set?`)
    if (parameters.getAll(name).length > 1) throw invalid(`has the parameter "${name}" twice. Give it once.`)
  }
  return Object.fromEntries(parameters)
}

/** `postgres://db.example.com:5432/shop`: without user and password. */
function serverName(url: string): string {
  const [, scheme, server = '', database = ''] = /^([a-z]+):\/\/(?:[^/]*@)?([^/?]*)(\/[^?]*)?/i.exec(url) ?? []
  if (server === '' && url.includes('@/')) throw invalid('has no server after its "@". Beside "?host=", write "@localhost/".')
  // `postgres` takes the next host for each new connection: independent servers would each have their own records.
  const hosts = [server, ...new URLSearchParams(url.split(/\?(.*)/s)[1]).getAll('host')]
  if (scheme?.startsWith('postgres') && hosts.some((host) => /,|%2c/i.test(host)))
    throw invalid(
      'has several hosts. Name one that leads to the primary. Independent servers need a URL each, and "quorum:" in front.',
    )
  // A client would put the whole URL into its error.
  if (scheme === undefined || !URL.canParse(url)) throw invalid(`is no URL of a server, or ${UNESCAPED}`)
  return `${scheme}://${server}${database}`
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw invalid('has a "%" that is not part of a percent-encoding. Write it as %25.')
  }
}

const invalid = (problem: string) => configInvalid('url', problem)
