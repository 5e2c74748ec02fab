import { LARGE_BODY, type Row } from './rows/rows.ts'

// A row is one string: "version purgeAtMs body". The last argument of a script is a tag, with which its answer begins.
// A second key is a guard, with whose body the answer ends.

const KIND = `local key = KEYS[1] local kind = redis.call('TYPE', key).ok`
/** A write that changes nothing. A replica, which may be behind, refuses it; a primary whose memory is full does not. */
const NO_CHANGE = `kind == 'none' and 'HDEL' or 'RENAMENX', key, key`

/** A replica refuses it, and so do most primaries that are sick. */
export const PROBE: string = `${KIND} redis.call(${NO_CHANGE})`

/** Tells one run of the server from another, for a user without `INFO`: the system gives each process other addresses. */
export const RUN = 'return redis.sha1hex(tostring(redis)):sub(1, 8)'

// Earlier versions have kept a hash.
const LOOK = `${KIND} local t = redis.call('TIME') local now = t[1] .. string.format('%03d', math.floor(t[2] / 1000))
local row = kind == 'string' and redis.call('GET', key)
if kind == 'hash' then local h = redis.call('HMGET', key, 'version', 'purgeAtMs', 'body') row = h[1] and h[2] and h[3] and table.concat(h, ' ') end
local version = row and row:match('^(%d+) [%d.]* ')
if kind ~= 'none' and not version then return redis.error_reply('WRONGTYPE ' .. key) end
local guard = KEYS[2] and ((redis.call('GET', KEYS[2]) or ''):match('^%d+ [%d.]* (.*)') or '')`

/** In place of `applied`: nothing was written, and the row is to be fetched by itself. */
export const LARGE = 2
const ROW = 'return {ARGV[#ARGV], now, 0, row, guard}'
const SMALL_ROW = `if row and #row > ${LARGE_BODY} then return {ARGV[#ARGV], now, ${LARGE}, version, guard} end ${ROW}`

export const LOAD: string = `${LOOK} redis.call(${NO_CHANGE}) ${SMALL_ROW}`
export const FETCH: string = `${LOOK} redis.call(${NO_CHANGE}) ${ROW}`

// A primary that takes no writes still replays. But one without replicas may be deposed: a holder would believe that it has lost.
// MISCONF hides that, and on Valkey READONLY too.
const NOT_ON_REPLICA = `local e = redis.pcall(${NO_CHANGE})
local said = type(e) == 'table' and e.err or ''
if said:match('ACL failure') or said:match('user executing') or said:match('NOPERM') or said:match('Unknown') then return e end
local why = said:match('READONLY') or expected ~= '' and (said:match('NOREPLICAS') or said:match('MISCONF'))
if why then return redis.error_reply(why .. ' This server may be behind') end`

/**
 * One write. Two would be a transaction in the append-only file, which some servers load with the rights of the user `default`, and
 * drop without them (redis/redis#14541). PXAT would need Redis 6.2.
 *
 * A full server lets a script go on that has sent a write. So work that has begun may always change its row: new work would else take all
 * memory that comes free, and no result would get in.
 */
export const SWAP: string = `${LOOK} local expected, next, purgeAtMs, untilMs, rank, guardBody = unpack(ARGV)
if (version or '') ~= expected or tonumber(now) > tonumber(untilMs) or guard and guard ~= guardBody
then ${NOT_ON_REPLICA} ${SMALL_ROW} end
if row and rank == 'begun' then redis.pcall(${NO_CHANGE}) end
if purgeAtMs == '' then redis.call('SET', key, next)
else redis.call('SET', key, next, 'PX', string.format('%.0f', math.max(purgeAtMs - now, 1))) end
return {ARGV[#ARGV], now, 1, false, guard}`

export const textOf = ({ version, purgeAtMs, body }: Row): string => `${version} ${purgeAtMs ?? ''} ${body}`

export function rowIn(text: string): Row {
  const [version = '', purgeAtMs = ''] = text.split(' ', 2)
  return {
    version: Number(version),
    body: text.slice(version.length + purgeAtMs.length + 2),
    purgeAtMs: Number(purgeAtMs) || undefined,
  }
}
