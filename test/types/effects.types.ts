// Compiled, never run: a lock's part in writes of the caller's own, as lib-dynamodb takes them.
import { PutCommand, TransactWriteCommand, UpdateCommand, type UpdateCommandInput } from '@aws-sdk/lib-dynamodb'
import type { Lock } from 'alonce'
import { type IdempotencyOptions, makeIdempotent, type Reconcile, type Store } from 'alonce'
import { jmespath } from 'alonce/jmespath'

declare const lock: Lock
declare const store: Store
declare const input: UpdateCommandInput

export const put = new PutCommand(lock.fenced({ TableName: 't', Item: { id: 'a', cents: 5 } }))
export const update = new UpdateCommand(
  lock.fenced({ TableName: 't', Key: { id: 'a' }, UpdateExpression: 'SET cents = :c', ExpressionAttributeValues: { ':c': 5 } }),
)
export const given = new UpdateCommand(lock.fenced(input, { attribute: 'settledBy' }))
export const together = new TransactWriteCommand({
  TransactItems: [lock.guard(), { Put: lock.fenced({ TableName: 't', Item: { id: 'a' } }) }],
})
// @ts-expect-error lib-dynamodb would drop the function, and write without a guard
export const uncalled = new TransactWriteCommand({ TransactItems: [lock.guard] })
// The caller's own type stays.
export const item: { id: string } = lock.fenced({ TableName: 't', Item: { id: 'a' } }).Item

export const byExpression = makeIdempotent(async (_event: { body: string }) => 1, {
  store,
  operation: 'x',
  key: jmespath('powertools_json(body).id'),
  // @ts-expect-error what an expression misses is null: as a fingerprint it would take all payloads for one
  fingerprint: jmespath('powertools_json(body).cents'),
})

// @ts-expect-error a write names its table
export const m1 = lock.fenced({ Item: { id: 'a' } })
// @ts-expect-error an expression is a text
export const m2 = jmespath(5)

// What reconcile has found is what callers get, so it has the function's type.
declare const pay: (id: string) => Promise<{ state: 'paid' | 'declined' }>
declare const lookUp: (key: string) => Promise<{ state: 'paid' } | undefined>
declare const shared: Reconcile
const paying = { store, operation: 'pay', key: () => 'p1' }

makeIdempotent(pay, { ...paying, onCrash: { reconcile: shared } })
makeIdempotent(pay, { ...paying, onCrash: { reconcile: async ({ ageMs }) => (ageMs ? { result: { state: 'paid' } } : 'hold') } })
makeIdempotent(pay, { ...paying, onCrash: { reconcile: ({ key }) => ({ result: pay(key) }) } })
makeIdempotent(async () => undefined, { ...paying, onCrash: { reconcile: () => ({ result: undefined }) } })
// @ts-expect-error the provider's own form
makeIdempotent(pay, { ...paying, onCrash: { reconcile: () => ({ result: { status: 'succeeded' } }) } })
// @ts-expect-error a look-up that has found nothing would end the operation
makeIdempotent(pay, { ...paying, onCrash: { reconcile: async ({ key }) => ({ result: await lookUp(key) }) } })

makeIdempotent(pay, {
  ...paying,
  onCrash: { reconcile: ({ key }) => lookUp(key).then((result) => (result ? { result } : 'hold')) },
})
// @ts-expect-error on the other entrances, a declaration does it
export const declared: Reconcile<{ state: 'paid' }> = async ({ key }) => ({ result: await lookUp(key) })

// Helpers of your own, for any result.
export const wrap = <A extends unknown[], T>(run: (...args: A) => Promise<T>, given: IdempotencyOptions<A, T>) =>
  makeIdempotent(run, given)
export const once = <T>(run: () => Promise<T>, reconcile: Reconcile<T>) =>
  makeIdempotent(run, { ...paying, onCrash: { reconcile } })
