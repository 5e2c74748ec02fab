import { configInvalid } from '../errors.ts'

/** A parameter of the URL that a user's own client was made with. */
export const parameterIn = (url: unknown, name: string): string | undefined =>
  new URLSearchParams(String(url).split(/\?(.*)/s)[1]).get(name) ?? undefined

/** For a store that is to keep its records in its default place: `openStore`, the command or Prisma would take the one that is `named`. */
export function refuseOtherPlace(parameter: 'table' | 'schema' | 'prefix', named: string | undefined, place: string): void {
  if (named === undefined || named === place) return
  const problem = `is not set, and the client ignores the ?${parameter}= of its URL. Set it to where your records are${parameter === 'prefix' ? ', without the client’s keyPrefix' : ''}: in another place, everything runs again.`
  throw configInvalid(parameter === 'prefix' ? 'prefix' : 'table', problem)
}
