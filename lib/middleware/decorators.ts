import { configInvalid } from '../errors.ts'
import { type IdempotencyOptions, planOf } from '../idempotency/options.ts'
import { type LockOptions, lockSettings } from '../lock/options.ts'
import type { Rejecting } from '../lock/with-lock.ts'
import { idempotentBy, lockedBy } from './wrap.ts'

// `any` stands for what the decorated method says: `unknown` would refuse every method that annotates its parameters, and every
// key that does not annotate its own.
// biome-ignore lint/suspicious/noExplicitAny: see above
type Any = any
type AsyncMethod = (this: Any, ...args: Any[]) => Promise<Any>

/** `true`, or in the compiler's message why the decorator does not fit the method. */
type Fits<T extends AsyncMethod, A extends Any[]> =
  Parameters<T> extends [...A, ...Any[]] ? true : 'the key takes other arguments than the method'
type FitsSkipped<T extends AsyncMethod, A extends Any[]> =
  Promise<undefined> extends ReturnType<T> ? Fits<T, A> : 'with onHeld "skip" the method must return a Promise of undefined too'
type When<Fit> = Fit extends true ? unknown : { readonly doesNotFit: Fit }

/** A decorator of TC39's standard and of TypeScript's legacy one (`experimentalDecorators`) at once. */
export interface AsyncMethodDecorator<A extends Any[]> {
  <T extends AsyncMethod>(method: T, context: ClassMethodDecoratorContext & When<Fits<T, A>>): T
  <T extends AsyncMethod>(target: object, name: Name, descriptor: Descriptor<T> & When<Fits<T, A>>): Descriptor<T>
}
export interface SkippingMethodDecorator<A extends Any[]> {
  <T extends AsyncMethod>(method: T, context: ClassMethodDecoratorContext & When<FitsSkipped<T, A>>): T
  <T extends AsyncMethod>(target: object, name: Name, descriptor: Descriptor<T> & When<FitsSkipped<T, A>>): Descriptor<T>
}
type Name = string | symbol
type Descriptor<T> = TypedPropertyDescriptor<T>

/**
 * Each call of the method runs under the lock that `key` makes of its arguments; see `makeLocked`. The handle is
 * `currentLock()`. With `onHeld: 'skip'` the method's result must allow `undefined`.
 *
 * @throws AlonceError `CONFIG_INVALID` when the class is defined; each call rejects as a function of `makeLocked` does
 *
 * @example
 * class Accounts {
 *   @Locked({ store, key: (id: string) => ['account', id] })
 *   async settle(id: string): Promise<void> { … }
 * }
 */
export function Locked<A extends Any[] = Any[]>(options: LockOptions<A> & Rejecting): AsyncMethodDecorator<A>
export function Locked<A extends Any[] = Any[]>(options: LockOptions<A>): SkippingMethodDecorator<A>
export function Locked(options: LockOptions<Any[]>, ...more: never[]): AsyncMethodDecorator<Any[]> {
  refuseBare('Locked', more)
  const settings = lockSettings(options, 'makeLocked')
  return decorator('Locked', (method) => lockedBy(settings, method))
}

/**
 * The method runs once for each key made of its arguments; other calls get its result, as a fresh copy; see `makeIdempotent`.
 * The handle is `currentOperation()`. Names of classes and methods play no part in the record: minifiers change them.
 *
 * @throws AlonceError `CONFIG_INVALID` when the class is defined; each call rejects as a function of `makeIdempotent` does
 *
 * @example
 * class Payments {
 *   @Idempotent({ store, operation: 'charge', key: (order: Order) => order.id })
 *   async charge(order: Order): Promise<Receipt> { … }
 * }
 */
export function Idempotent<A extends Any[] = Any[]>(options: IdempotencyOptions<A>): AsyncMethodDecorator<A>
export function Idempotent(options: IdempotencyOptions<Any[]>, ...more: never[]): AsyncMethodDecorator<Any[]> {
  refuseBare('Idempotent', more)
  // At once: the standard makes all decorators of a class before it applies one, and their options may be one object.
  const plan = planOf(options)
  return decorator('Idempotent', (method) => idempotentBy(plan, method))
}

/** Without parentheses it is called as the decorator itself. The legacy standard would leave the method unprotected, without a word. */
function refuseBare(name: string, more: readonly unknown[]): void {
  if (more.length > 0) throw configInvalid(name, `takes its options and nothing else: write @${name}({ store, key, … }).`)
}

type Method = (this: unknown, ...args: Any[]) => Promise<Any>

/** The standards differ in their arguments: a method and its context, or a target, a name and a property descriptor. */
function decorator(name: string, wrap: (method: Method) => Method): AsyncMethodDecorator<Any[]> {
  const protect = (method: Method): Method => {
    // Feathers wraps the method's `original` anew. Without that property it would run the hooks twice.
    if (Object.getOwnPropertySymbols(method).some(({ description }) => description === '@feathersjs/hooks'))
      throw configInvalid(name, 'goes below @hooks: above it, Feathers would skip it.')
    return withMetadata(method, wrap)
  }
  const decorate = (first: unknown, second: unknown, descriptor?: PropertyDescriptor): unknown => {
    if (isContext(second)) {
      if (second.kind !== 'method') throw misplaced(name, second.kind)
      return protect(first as Method)
    }
    if (typeof descriptor?.value !== 'function') throw misplaced(name, descriptor?.get ? 'accessor' : 'field or class')
    const own = Object.getOwnPropertyDescriptor(Object(first), second as PropertyKey)
    // A descriptor that was made by hand, of another function, may be for one call only.
    const isOfMethod = own && (descriptor.configurable || descriptor.value === own.value)
    // In place: `applyDecorators` of NestJS 11 drops what a decorator returns.
    descriptor.value = protect(descriptor.value)
    // The compiler puts it there only after the last decorator, and one above this may register `target[name]`.
    if (isOfMethod) Reflect.defineProperty(first as object, second as PropertyKey, { value: descriptor.value })
    return descriptor
  }
  return decorate as AsyncMethodDecorator<Any[]>
}

/** What `reflect-metadata` adds to `Reflect`. NestJS keeps routes, guards and schedules there, on the method or its prototypes. */
interface ReflectMetadata {
  getMetadataKeys?(target: object): readonly unknown[]
  getMetadata?(key: unknown, target: object): unknown
  defineMetadata?(key: unknown, value: unknown, target: object): void
}

/** The wrapped method with all that other decorators have written on the method before. Those that come later write on this one. */
function withMetadata(method: Method, wrap: (method: Method) => Method): Method {
  const wrapped = wrap(method)
  const { getMetadataKeys, getMetadata, defineMetadata } = Reflect as ReflectMetadata
  for (const key of getMetadataKeys?.(method) ?? []) defineMetadata?.(key, getMetadata?.(key, method), wrapped)
  for (const name of Reflect.ownKeys(method)) {
    const property = Object.getOwnPropertyDescriptor(method, name)
    if (property && !Object.hasOwn(wrapped, name)) Object.defineProperty(wrapped, name, property)
  }
  return wrapped
}

const isContext = (value: unknown): value is ClassMethodDecoratorContext | { readonly kind: string } =>
  typeof value === 'object' && value !== null && 'kind' in value

const misplaced = (name: string, kind: string): Error =>
  configInvalid(name, `decorates methods, and no ${kind}. Put it on an async method, below a decorator that binds it.`)
