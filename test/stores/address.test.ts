import { describe, expect, test } from 'vitest'
import { addressOf } from '../../lib/stores/address.ts'

test.each([
  ['memory:', { kind: 'memory' }],
  // In capitals, ioredis would connect without TLS.
  ['REDISS://Cache', { kind: 'redis', url: 'rediss://Cache' }],
  ['sqlite:./alonce.db', { kind: 'sqlite', path: './alonce.db' }],
  ['sqlite:/var/lib/my%20app/alonce.db', { kind: 'sqlite', path: '/var/lib/my app/alonce.db' }],
  ['sqlite:///var/lib/alonce.db', { kind: 'sqlite', path: '/var/lib/alonce.db' }],
  ['postgres://db/shop', { kind: 'postgres', url: 'postgres://db/shop', table: undefined, name: 'postgres://db/shop' }],
  [
    'postgresql://ann:p%2Fw@db:5432/shop?sslmode=require&table=app.locks&application_name=shop',
    {
      kind: 'postgres',
      url: 'postgresql://ann:p%2Fw@db:5432/shop?sslmode=require&application_name=shop',
      table: 'app.locks',
      name: 'postgresql://db:5432/shop',
    },
  ],
  // Beside `?host=`, one client keeps the port and the other drops it.
  ['postgres://db:5433/shop?host=other', { kind: 'postgres', url: 'postgres://db:5433/shop?host=other&port=5433' }],
  ['postgres://db:5433/shop?host=other&port=1', { kind: 'postgres', url: 'postgres://db:5433/shop?host=other&port=1' }],
  ['postgres:///shop?host=/var/run/postgresql', { kind: 'postgres', url: 'postgres:///shop?host=/var/run/postgresql' }],
  ['postgres://ann:a,b@db/shop', { kind: 'postgres', name: 'postgres://db/shop' }],
  [
    'redis://:pw@cache:6379/2?prefix=shop:',
    { kind: 'redis', url: 'redis://:pw@cache:6379/2', prefix: 'shop:', name: 'redis://cache:6379/2' },
  ],
  ['rediss://cache', { kind: 'redis', url: 'rediss://cache', prefix: undefined }],
  [
    'dynamodb://shop-locks?region=eu-central-1&endpoint=http://localhost:8000&namespace=shop',
    { kind: 'dynamodb', tableName: 'shop-locks', region: 'eu-central-1', endpoint: 'http://localhost:8000', namespace: 'shop' },
  ],
  [
    'dynamodb://arn:aws:dynamodb:eu-central-1:123456789012:table/shop-locks',
    { kind: 'dynamodb', tableName: 'arn:aws:dynamodb:eu-central-1:123456789012:table/shop-locks' },
  ],
])('%s', (url, address) => {
  expect(addressOf(url)).toMatchObject(address)
})

test('a quorum has its members’ URLs, with spaces or line breaks between them', () => {
  const { name, ...quorum } = addressOf('quorum: postgres://ann:pw@a/shop redis://b?prefix=x:\n  sqlite:./alonce.db')
  expect(quorum).toMatchObject({
    kind: 'quorum',
    members: [{ kind: 'postgres' }, { kind: 'redis', prefix: 'x:' }, { kind: 'sqlite' }],
  })
  expect(name).toBe('quorum of postgres://a/shop, redis://b, sqlite:./alonce.db')
})

describe('refuses', () => {
  test.each([
    [undefined, 'ALONCE_URL'],
    ['', 'ALONCE_URL'],
    ['alonce.db', '"sqlite:"'],
    ['mysql://db/shop', 'not with "mysql:"'],
    ['memory:shop', '"memory:" alone'],
    ['sqlite:', 'must name a file'],
    ['sqlite::memory:', 'must name a file'],
    ['sqlite://alonce.db', 'must name a file'],
    ['sqlite:./alonce.db?mode=ro', 'unknown parameter "mode". It takes none.'],
    ['postgres://a:1,b:2/shop', 'several hosts'],
    ['postgres://a,b/shop', 'several hosts'],
    ['postgres://a%2Cb/shop', 'several hosts'],
    ['postgres:///shop?host=a:1,b:2', 'several hosts'],
    ['postgres://ann@localhost/shop?port=1,2&host=a%2Cb', 'several hosts'],
    ['postgres://db/shop?tabel=locks', 'unknown parameter "tabel". It takes table'],
    ['postgres://ann:pw@/shop?host=/cloudsql/p:r:i', 'write "@localhost/"'],
    ['redis://cache?table=locks', 'unknown parameter "table". It takes prefix.'],
    ['redis://cache?prefix=', 'no value for "prefix"'],
    ['dynamodb://alonce?region=&namespace=shop', 'no value for "region"'],
    ['postgres://db/shop?table=a&table=b', '"table" twice'],
    ['postgres://db/shop?sslmode=require?table=a', 'a second "?"'],
    ['dynamodb://alonce?endpoint=http://localhost:8000?namespace=shop', 'a second "?"'],
    ['redis://:pw@a:6379,b:6379', 'is no URL of a server'],
    ['redis://a/0 redis://b/0 redis://c/0', 'quorum:'],
    ['redis://a?prefix=a: redis://b?prefix=b: redis://c?prefix=c:', 'quorum:'],
    ['redis://a?prefix=a:,redis://b?prefix=b:,redis://c?prefix=c:', 'quorum:'],
    ['sqlite:a.db;sqlite:b.db', 'quorum:'],
    ['sqlite:a.db redis://:pw@a redis://b', 'quorum:'],
    ['redis://:pw@a,b:6379', 'one server'],
    ['redis://localhost,password=pw', 'one server'],
    ['redis://', 'one server'],
    ['quorum: redis://a?prefix=q:, redis://b?prefix=q:, redis://c?prefix=q:', 'spaces between them'],
    ['quorum: sqlite:a.db; sqlite:b.db; sqlite:c.db', 'spaces between them'],
    ['quorum:postgres://a/shop,postgres://b/shop,redis://c', 'spaces between them'],
    ['redis://cache/prod', 'number of a database'],
    ['dynamodb://', 'must name the table'],
    ['dynamodb:alonce?regoin=x', 'unknown parameter "regoin"'],
    ['quorum:sqlite:./a memory: sqlite:./b', 'in its quorum'],
    ['quorum:', 'in its quorum'],
    ['quorum: keepMs=30d redis://a redis://b redis://c', 'whole milliseconds'],
    ['quorum: redis://a redis://b redis://c keepMs=1000', 'before its members'],
    ['quorum: redis://a undefined redis://c', 'no URL as member 2'],
    ['quorum: redis://a redis://a redis://b', 'twice'],
    ['quorum: redis://a redis://b', '3 to 9 databases'],
    [`quorum: ${[...'abcdefghij'].map((host) => `redis://${host}`).join(' ')}`, '3 to 9 databases'],
  ])('%s', (url, reason) => {
    expect(() => addressOf(url)).toThrow(
      expect.objectContaining({ code: 'CONFIG_INVALID', message: expect.stringContaining(reason) }),
    )
  })

  test.each(['s/ecret', 's?ecret', 's#ecret', 'secret%', '1/secret', '1?table=secret'])(
    'a password that is not encoded, without showing it: %s',
    (password) => {
      for (const scheme of ['postgres', 'redis']) {
        let error: unknown
        try {
          addressOf(`${scheme}://ann:${password}@db/shop`)
        } catch (caught) {
          error = caught
        }
        expect(error).toMatchObject({ code: 'CONFIG_INVALID', message: expect.stringContaining('%2F') })
        expect(JSON.stringify([error, String(error), (error as Error).stack?.split('\n    at')[0]])).not.toMatch(/ecret/)
      }
    },
  )
})
