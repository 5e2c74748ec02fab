import { describe, expect, test } from 'vitest'
import { fenced } from '../../lib/lock/fenced.ts'
import type { Fence } from '../../lib/records/record.ts'

const fence = 7 as Fence
const CONDITION = '(attribute_not_exists(#alonceFence) OR #alonceFence <= :alonceFence)'
const TableName = 'accounts'
const Key = { id: 'a1' }

describe('a fenced write', () => {
  test('a Put carries the fence, and the condition that no larger one is there', () => {
    expect(fenced({ TableName, Item: { id: 'a1', cents: 5 } }, fence)).toEqual({
      TableName,
      Item: { id: 'a1', cents: 5, fence: 7 },
      ConditionExpression: CONDITION,
      ExpressionAttributeNames: { '#alonceFence': 'fence' },
      ExpressionAttributeValues: { ':alonceFence': 7 },
    })
  })

  test('what a builder has added for itself passes, as dynamodb-toolbox does', () => {
    expect(fenced({ TableName, Item: Key, ToolboxItem: Key }, fence)).toMatchObject({ ConditionExpression: CONDITION })
  })

  test.each([
    ['SET cents = :c', 'SET #alonceFence = :alonceFenceIsNotForDeletes, cents = :c'],
    ['set cents = :c REMOVE note', 'set #alonceFence = :alonceFenceIsNotForDeletes, cents = :c REMOVE note'],
    ['REMOVE note SET cents = :c', 'REMOVE note SET #alonceFence = :alonceFenceIsNotForDeletes, cents = :c'],
    ['SET#c=:c', 'SET #alonceFence = :alonceFenceIsNotForDeletes, #c=:c'],
    ['ADD visits :one', 'SET #alonceFence = :alonceFenceIsNotForDeletes ADD visits :one'],
    ['REMOVE #set, a.#set', 'SET #alonceFence = :alonceFenceIsNotForDeletes REMOVE #set, a.#set'],
    ['REMOVE offset', 'SET #alonceFence = :alonceFenceIsNotForDeletes REMOVE offset'],
    ['ADD v :set', 'SET #alonceFence = :alonceFenceIsNotForDeletes ADD v :set'],
    [undefined, 'SET #alonceFence = :alonceFenceIsNotForDeletes'],
  ])('an Update that says %j then says %j', (UpdateExpression, expected) => {
    expect(fenced({ TableName, Key, UpdateExpression }, fence).UpdateExpression).toBe(expected)
  })

  test('the caller’s condition holds as well, whatever it is made of', () => {
    const write = { TableName, Key, UpdateExpression: 'SET cents = :c', ConditionExpression: 'cents > :c OR vip = :yes' }
    expect(fenced(write, fence).ConditionExpression).toBe(`(cents > :c OR vip = :yes) AND ${CONDITION}`)
    const enclosedTwice = { ...write, ConditionExpression: '(cents > :c) OR (vip = :yes)' }
    expect(fenced(enclosedTwice, fence).ConditionExpression).toBe(`((cents > :c) OR (vip = :yes)) AND ${CONDITION}`)
  })

  test('a condition that closes more than it has opened is refused: in parentheses it would be valid, and go round the fence', () => {
    const write = { TableName, Item: Key, ConditionExpression: ['cents > :c', 'vip = :yes'].join(') OR (') }
    expect(() => fenced(write, fence)).toThrow(expect.objectContaining({ option: 'ConditionExpression' }))
  })

  test('the caller’s names and values stay, even when they are ours', () => {
    const write = {
      TableName,
      Key,
      UpdateExpression: 'SET #alonceFence = :alonceFence',
      ExpressionAttributeNames: { '#alonceFence': 'mine', '#alonceFence2': 'too' },
      ExpressionAttributeValues: { ':alonceFence': 'x' },
    }
    const { UpdateExpression, ExpressionAttributeNames, ExpressionAttributeValues } = fenced(write, fence, { attribute: 'f' })
    expect(UpdateExpression).toBe('SET #alonceFence3 = :alonceFenceIsNotForDeletes, #alonceFence = :alonceFence')
    expect(ExpressionAttributeNames).toEqual({ ...write.ExpressionAttributeNames, '#alonceFence3': 'f' })
    expect(ExpressionAttributeValues).toEqual({ ':alonceFence': 'x', ':alonceFence2': 7, ':alonceFenceIsNotForDeletes': 7 })
  })

  test('a Put takes an item that was read after this fence’s claim, and no item with another fence', () => {
    expect(fenced({ TableName, Item: { id: 'a1', fence } }, fence)).toMatchObject({ ConditionExpression: CONDITION })
    expect(() => fenced({ TableName, Item: { id: 'a1', fence: 8 } }, fence)).toThrow('leave it out')
  })

  test('the caller’s own object is left as it is', () => {
    const write = Object.freeze({ TableName, Item: Object.freeze({ id: 'a1' }) })
    fenced(write, fence)
    expect(write).toEqual({ TableName, Item: { id: 'a1' } })
  })

  test.each([
    ['neither Item nor Key', { TableName }, {}, 'write'],
    ['both', { TableName, Item: {}, Key }, {}, 'write'],
    ['an update of an Item, which a Put would drop', { TableName, Item: Key, UpdateExpression: 'REMOVE n' }, {}, 'write'],
    ['an item that has the attribute', { TableName, Item: { fence: 3 } }, {}, 'attribute'],
    ['a misspelt condition, which the SDK would drop', { TableName, Key, ConditionExpresion: 'a = b' }, {}, 'ConditionExpresion'],
    ['the condition of another library', { TableName, Key, condition: { attr: 'a', exists: true } }, {}, 'condition'],
    ['a condition under any name', { TableName, Key, where: { cents: 5 } }, {}, 'where'],
    ['a condition named like an option', { TableName, Key, ReturnErrorUnless: 'a = b' }, {}, 'ReturnErrorUnless'],
    ['a condition that was not spread', { TableName, Key, onlyIfNew: { ConditionExpression: 'a = b' } }, {}, 'onlyIfNew'],
    ['an update of the old kind, which the SDK would drop', { TableName, Key, AttributeUpdates: {} }, {}, 'AttributeUpdates'],
    ['a guard inside the write', { TableName, Key, guard: { ConditionCheck: {} } }, {}, 'guard'],
    ['a guard under any name', { TableName, Key, lock: { ConditionCheck: { TableName, Key } } }, {}, 'lock'],
    ['an attribute without a name', { TableName, Key }, { attribute: '' }, 'attribute'],
    ['a misspelt option, which would fence another attribute', { TableName, Key }, { attributeName: 'f' }, 'attributeName'],
    ['an attribute in the place of the options', { TableName, Key }, 'f', 'options'],
  ])('%s is CONFIG_INVALID', (_, write, options, option) => {
    expect(() => fenced(write, fence, options as never)).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
  })

  test('the index that map() passes is no option', () => {
    expect(fenced({ TableName, Item: Key }, fence, 1 as never).Item).toEqual({ id: 'a1', fence: 7 })
  })
})
