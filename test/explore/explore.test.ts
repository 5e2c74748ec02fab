import { describe, expect, test } from 'vitest'
import { mutate, sourceOf } from '../mutants/mutant.ts'
import { faults } from './faults.ts'
import { whereFound } from './planted.ts'
import { type Model, walk } from './walk.ts'
import { worldOf, worlds } from './worlds.ts'

/** `npm run explore` walks these, too. */
const LARGE = /-3x2$|shared-4x1$|blurred-2x2$/
const small = worlds.filter(({ name }) => !LARGE.test(name))

describe('every order of requests in a small world keeps the rules', () => {
  test.each(small)('$name', ({ model }) => {
    const { isComplete, states, violations } = walk(model(), { seconds: 60, states: 1_000_000 })
    expect(violations.map(({ rule, story }) => [rule, ...story])).toEqual([])
    expect(isComplete).toBe(true)
    expect(states).toBeGreaterThan(50)
  })
})

test('every command is sent in a world', () => {
  const names = worlds.map(({ name }) => name)
  expect(Object.values(worldOf).filter((name) => !names.includes(name))).toEqual([])
})

test.each(faults)('$name: can be planted', (fault) => {
  expect(mutate(fault, sourceOf(fault))).not.toBe(sourceOf(fault))
})

test.each(faults.filter(({ name }) => /^(I60|L34|L42 who)/.test(name)))('$name: is found', async (fault) => {
  expect(await whereFound(fault)).toBeDefined()
})

test('a walk tells the shortest story to a violation', () => {
  // 1 is added, or the number is doubled; 6 is forbidden.
  const model: Model<number> = {
    name: 'numbers',
    initial: 1,
    key: (n) => ({ low: n, high: 0 }),
    steps: (n) => [
      { say: `${n} + 1`, next: n + 1, broken: n + 1 === 6 ? [{ rule: 'no 6', why: 'it is 6' }] : undefined },
      { say: `${n} * 2`, next: n * 2, broken: n * 2 === 6 ? [{ rule: 'no 6', why: 'it is 6' }] : undefined },
    ],
  }
  const { violations, isComplete } = walk(model, { seconds: 10, states: 1000 })
  expect(violations).toEqual([{ rule: 'no 6', why: 'it is 6', story: ['1 + 1', '2 + 1', '3 * 2'] }])
  expect(isComplete).toBe(false)
})
