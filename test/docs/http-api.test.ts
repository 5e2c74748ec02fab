import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type RequestListener, request, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { embedded } from '../server/running.ts'

const page = readFileSync(join(import.meta.dirname, '../../docs/reference/http-api.md'), 'utf8')

async function balancer(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const exampleIn = (language: string): string => new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'ms').exec(page)?.[1] ?? ''

const hurried = (example: string): string => example.replaceAll(/sleep\([\d.]+\)/g, 'sleep(0)')

async function outputOf(example: string, program: string, given?: string): Promise<string> {
  const address = given ?? (await embedded()).address
  const env = { ...process.env, no_proxy: '*' }
  return (await promisify(execFile)(program, ['-c', example.replace('127.0.0.1:7420', address)], { env })).stdout
}

test('the example with curl takes a lock, and gives it back', async () => {
  expect(await outputOf(exampleIn('sh'), 'sh')).toMatch(/^Work here.*\n.*"released"/)
})

test('it ends with the status of its work, whatever becomes of the release', async () => {
  const failing = exampleIn('sh').replace(/echo 'Work.*/, '(exit 3)')
  await expect(outputOf(failing, 'sh')).rejects.toMatchObject({ code: 3, stdout: expect.stringContaining('"released"') })
  expect(await outputOf(`set -e\n${exampleIn('sh').replace('/release', '/nowhere')}`, 'sh')).toMatch(/^Work here/)
})

function passOn(asked: IncomingMessage, response: ServerResponse, address: string): void {
  const { method, headers, url } = asked
  asked.pipe(
    request(`http://${address}${url}`, { method, headers, agent: false }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode ?? 500, answer.headers)),
    ),
  )
}

test('the example in Python charges once', async () => {
  expect(await outputOf(exampleIn('python'), 'python3')).toBe("charged\n{'receipt': '1250 cents'}\n{'receipt': '1250 cents'}\n")
})

test('the example with curl does not take a balancer’s redirect for the lock', async () => {
  const address = await balancer((_, response) => response.writeHead(308, { location: 'https://alonce.test/' }).end())
  await expect(outputOf(exampleIn('sh'), 'sh', address)).rejects.toMatchObject({ code: 1, stdout: '' })
})

test('nor does it wait long for an answer: the lease would be running', async () => {
  const address = await balancer(() => undefined)
  const impatient = exampleIn('sh').replaceAll('-m 5 ', '-m 0.1 ')
  expect(impatient).not.toBe(exampleIn('sh'))
  await expect(outputOf(impatient, 'sh', address)).rejects.toMatchObject({ code: 1, stdout: '' })
})

test('also if its result holds a Decimal', async () => {
  const changed = exampleIn('python').replace('f"{cents} cents"', '__import__("decimal").Decimal("12.50")')
  expect(await outputOf(changed, 'python3')).toBe("charged\n{'receipt': Decimal('12.50')}\n{'receipt': '12.50'}\n")
})

test('the example in Python charges once though its result is refused, by the server or by a proxy', async () => {
  const { address } = await embedded()
  const withNan = exampleIn('python').replace('f"{cents} cents"', 'float("nan")')
  expect(await outputOf(withNan, 'python3')).toBe("charged\n{'receipt': nan}\nNone\n")
  // Caddy says 502.
  for (const [status, refusal] of [
    [413, '<html>'],
    [413, '{"message":"Too large"}'],
    [502, ''],
  ] as const) {
    const front = await balancer((asked, response) => {
      if (Number(asked.headers['content-length']) < 1000) return passOn(asked, response, address)
      asked.resume().on('end', () => response.writeHead(status).end(refusal))
    })
    const large = exampleIn('python').replace('f"{cents} cents"', '"x" * 1000').replaceAll('order-17', `order-${refusal.length}`)
    expect(await outputOf(hurried(large), 'python3', front)).toMatch(/^charged\n.*\nNone\n$/)
  }
})

test.each(['first', 'second'])(
  'the example in Python returns no receipt once a %s sending finds its record gone',
  async (which) => {
    let completions = 0
    const { address, store } = await embedded()
    const key = onceKey('charge', { key: 'order-17' })
    const front = await balancer(async (asked, response) => {
      const record = await store.read(key)
      if (record?.kind === 'once' && record.status)
        await store.execute({ type: 'once.forget', key, owner: 'operator', fence: record.fence })
      if (which === 'second' && asked.url?.endsWith('/complete') && ++completions % 2) response.writeHead(429).end()
      else passOn(asked, response, address)
    })
    await expect(outputOf(hurried(exampleIn('python')), 'python3', front)).rejects.toMatchObject({
      stdout: 'charged\n',
      stderr: expect.stringContaining('uncertain'),
    })
  },
)

test('the example in Python keeps its result though a limiter refuses it for rounds on end', async () => {
  const { address } = await embedded()
  let refusals = 40
  const front = await balancer((asked, response) => {
    if (asked.url?.endsWith('/complete') && refusals-- > 0) return void response.writeHead(429).end()
    passOn(asked, response, address)
  })
  expect(await outputOf(hurried(exampleIn('python')), 'python3', front)).toMatch(/^charged\n(.*1250 cents.*\n){2}$/)
})

test.each([
  [401, 'unauthorized'],
  [403, 'forbidden'],
])('the example in Python keeps its result while its secret gets %i', async (code, status) => {
  const { address } = await embedded()
  let refusals = 60
  const front = await balancer((asked, response) => {
    if (asked.url?.endsWith('/begin') || refusals-- <= 0) return passOn(asked, response, address)
    response.writeHead(code).end(JSON.stringify({ status }))
  })
  expect(await outputOf(hurried(exampleIn('python')), 'python3', front)).toMatch(/^charged\n(.*1250 cents.*\n){2}$/)
})

test('the example in Python pauses between its rounds: a gateway’s refusal may read like one of Alonce', async () => {
  const { address } = await embedded()
  const front = await balancer((asked, response) => {
    if (!asked.url?.endsWith('/complete')) return passOn(asked, response, address)
    response.writeHead(403).end('{"status":"error","message":"Rate limit exceeded"}')
  })
  const printed = await outputOf(exampleIn('python').replaceAll('time.sleep(', 'print("pause", '), 'python3', front).catch(
    ({ stdout }) => stdout,
  )
  expect(printed).toMatch(/^charged\n(pause 1\n){20}Charged, but not stored/)
})

test('the example in Python renews its lease before each round of its result, which may take long', async () => {
  const { address } = await embedded()
  const paths: unknown[] = []
  const front = await balancer((asked, response) => {
    paths.push(asked.url?.split('/').at(-1))
    passOn(asked, response, address)
  })
  await outputOf(exampleIn('python'), 'python3', front)
  expect(paths).toEqual(['begin', 'extend', 'complete', 'begin'])
})

test('the example in Python does not charge on the rest of a lease, and gives it back', async () => {
  const paths: unknown[] = []
  const front = await balancer((asked, response) => {
    paths.push(asked.url?.split('/').at(-1))
    asked.resume().on('end', () => response.end('{"status":"started","leaseMs":5000,"downstreamKey":"k"}'))
  })
  await expect(outputOf(exampleIn('python'), 'python3', front)).rejects.toMatchObject({ stdout: '' })
  expect(paths).toEqual(['begin', 'abandon'])
})

test('the example in Python keeps its result through a balancer’s error pages, also for more than a round', async () => {
  const { address } = await embedded()
  const failures = [429, 500, 502, 504, 521, 403, 408, ...Array(6).fill(404)]
  const front = await balancer((asked, response) => {
    const failure = !asked.url?.endsWith('/begin') && failures.shift()
    if (failure) return void response.writeHead(failure).end(failure === 404 ? '{"status":"error"}' : '<html>')
    passOn(asked, response, address)
  })
  expect(await outputOf(hurried(exampleIn('python')).replace('+ 1, 8', '+ 1, 2'), 'python3', front)).toBe(
    "charged\n{'receipt': '1250 cents'}\n{'receipt': '1250 cents'}\n",
  )
  expect(failures).toEqual([])
})

test('the example in Python sends its result though no lease is renewed, as after alonce recover', async () => {
  const { address } = await embedded()
  const front = await balancer((asked, response) => {
    if (!asked.url?.endsWith('/extend')) return passOn(asked, response, address)
    response.writeHead(503).end('{"status":"unavailable"}')
  })
  expect(await outputOf(hurried(exampleIn('python')), 'python3', front)).toMatch(/^charged\n(.*1250 cents.*\n){2}$/)
})

test('the example in Python is soon back at a renewal that has failed: a result that hangs would use up the lease', async () => {
  const { address } = await embedded()
  let paths = ''
  let failures = 12
  const front = await balancer((asked, response) => {
    if (asked.url?.endsWith('/begin') || failures-- <= 0) return passOn(asked, response, address)
    paths += ` ${asked.url?.split('/').at(-1)}`
    response.writeHead(502).end()
  })
  await outputOf(hurried(exampleIn('python')), 'python3', front)
  expect(paths).toMatch(/^( extend)+ complete extend/)
})
