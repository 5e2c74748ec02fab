import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { bodyParser } from '@koa/bodyparser'
import Router from '@koa/router'
import { makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import fastify from 'fastify'
import Koa from 'koa'
import { describe, expect, onTestFinished, test } from 'vitest'

// Express brings no types.
const require = createRequire(import.meta.url)
const guide = readFileSync(new URL('../../docs/guides/http.md', import.meta.url), 'utf8')

const payOfGuide = new Function(
  'makeIdempotent',
  'memoryStore',
  'charge',
  `${/^const pay = makeIdempotent.+?^\}\)/ms.exec(guide)}; return pay`,
)
const routeOfGuide = (framework: string) =>
  new Function('app', 'pay', `const router = app\n${new RegExp(`^// ${framework}.+?^\\}\\)`, 'ms').exec(guide)}`)

type AddRoute = (app: unknown) => void
const user = { id: 'ann' }

const FRAMEWORKS: Record<string, (addRoute: AddRoute) => Promise<RequestListener>> = {
  async Express(addRoute) {
    const express = require('express')
    const app = express().set('env', 'test').use(express.json())
    app.request.user = user
    addRoute(app)
    return app
  },
  async Fastify(addRoute) {
    const app = fastify().decorateRequest('user', { getter: () => user })
    addRoute(app)
    await app.ready()
    return app.routing
  },
  async Koa(addRoute) {
    const router = new Router().use((ctx, next) => Object.assign(ctx.state, { user }) && next())
    addRoute(router)
    return new Koa().use(bodyParser()).use(router.routes()).callback()
  },
}

describe.each(Object.entries(FRAMEWORKS))('the guide’s route on %s', (framework, listenerOf) => {
  async function shop() {
    const charged: unknown[] = []
    const pay = payOfGuide(makeIdempotent, memoryStore, async (_user: string, _key: string, order: unknown) => ({
      id: charged.push(order),
    }))
    const server = createServer(await listenerOf((app) => routeOfGuide(framework)(app, pay))).listen(0, '127.0.0.1')
    onTestFinished(() => server[Symbol.asyncDispose]())
    await once(server, 'listening')
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/payments`
    async function post(body: string | null, headers: object): Promise<[number, string]> {
      const response = await fetch(url, { method: 'POST', body, headers: { ...headers } })
      return [response.status, await response.text()]
    }
    return { charged, post }
  }
  const [key, json] = [{ 'Idempotency-Key': 'k1' }, { 'Content-Type': 'application/json' }]
  const paid = [201, '{"id":1}']

  test('replays a payment, and refuses another amount and a missing key', async () => {
    const { charged, post } = await shop()
    expect(await post('{"cents":5}', { ...key, ...json })).toEqual(paid)
    expect(await post('{"cents":5}', { ...key, ...json })).toEqual(paid)
    expect((await post('{"cents":6}', { ...key, ...json }))[0]).toBe(422)
    expect((await post('{"cents":5}', json))[0]).toBe(400)
    expect(charged).toEqual([{ cents: 5 }])
  })

  test('takes no form, a part of which would look like a whole one', async () => {
    const { charged, post } = await shop()
    expect((await post('cents=12', { ...key, 'Content-Type': 'application/x-www-form-urlencoded' }))[0]).toBeOneOf([400, 415])
    expect(await post('{"cents":1250}', { ...key, 'Content-Type': 'application/json; charset=utf-8' })).toEqual(paid)
    expect(charged).toEqual([{ cents: 1250 }])
  })

  test('takes no null for an order', async () => {
    const { charged, post } = await shop()
    expect([(await post('null', { ...key, ...json }))[0], charged]).toEqual([400, []])
  })

  test('takes no empty body for an order', async () => {
    const { charged, post } = await shop()
    expect([(await post('', { ...key, ...json }))[0], charged]).toEqual([400, []])
  })

  test.each([null, '{"cents":5}'])('does not bind the key to the body %s, which no parser has read', async (body) => {
    const { charged, post } = await shop()
    expect((await post(body, key))[0]).toBe(400)
    expect(await post('{"cents":5}', { ...key, ...json })).toEqual(paid)
    expect(charged).toEqual([{ cents: 5 }])
  })
})
