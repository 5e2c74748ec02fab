import dns from 'node:dns'
import { once } from 'node:events'
import { expect, onTestFinished, test, vi } from 'vitest'
import { endpointAt, get } from '../../../lib/stores/raft/endpoint.ts'

// Node has two threads for look-ups, and a connection that is given up does not end its own.
test('a name that gets no answer is looked up once at a time, so that the names of the other members get their turn', async () => {
  const asked: { readonly name: string; readonly answer: (error: Error) => void }[] = []
  const silent = vi.spyOn(dns, 'lookup').mockImplementation(((name: string, _: object, answer: () => void) => {
    asked.push({ name, answer })
  }) as never)
  onTestFinished(() => silent.mockRestore())
  const failureAt = (address: string) => once(get(endpointAt(address, {}), '/'), 'error').then(([error]) => error.message)
  const refuseAll = (): string[] =>
    asked.splice(0).map(({ name, answer }) => {
      answer(new Error(name))
      return name
    })

  const failures = ['lost.test:1', 'lost.test:2', 'other.test:1', 'lost.test:1'].map(failureAt)
  await new Promise(setImmediate)
  expect(refuseAll()).toEqual(['lost.test', 'other.test'])
  expect(await Promise.all(failures)).toEqual(['lost.test', 'lost.test', 'other.test', 'lost.test'])

  // No answer is kept: a member may come back at another address.
  const later = failureAt('lost.test:1')
  await new Promise(setImmediate)
  expect(refuseAll()).toEqual(['lost.test'])
  await later
})
