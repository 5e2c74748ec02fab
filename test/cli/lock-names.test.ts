import { expect, test } from 'vitest'
import { lockParts, prefixOf } from '../../lib/cli/key-arguments.ts'
import { lockKey } from '../../lib/records/key.ts'

test('a name with letters beyond ASCII names the same lock as in the library', () => {
  expect(lockParts('Köln Süd/=7')).toEqual(['Köln Süd', 7])
  expect(prefixOf('Köln Süd')).toBe(lockKey('Köln Süd'))
})
