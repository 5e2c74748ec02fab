import { answerEarly, type Hook, type MiddyRequest, registryOf } from './request.ts'

/** What middy 7 gives to an execution mode. Its own types say `() => void`. */
type Chain = [
  befores: Hook[],
  handler: unknown,
  afters: Hook[],
  onErrors: Hook[],
  plugin: { requestStart?: Hook; requestEnd?: Hook },
]
interface Core {
  middyRequest(event: unknown, context: unknown): MiddyRequest
  runRequest(request: MiddyRequest, ...chain: Chain): Promise<unknown>
}
type Mode = (core: Core, ...chain: Chain) => unknown

/**
 * The same mode, in which a replay passes the `after` of earlier middlewares, as the first answer did: one of them may make a 402 of
 * it. middy skips them for an early answer, and shows them to nobody but its mode. middy 6 has no modes, and ignores this.
 */
export function replaying(mode: Mode = standard): () => void {
  const withReplays: Mode = (core, ...given) => {
    const runRequest: Core['runRequest'] = (request, ...chain) => {
      const [, , afters] = chain
      registryOf(request).replay = (_request, value, after) =>
        afters.includes(after)
          ? answerThrough(afters.slice(afters.indexOf(after) + 1), request, value)
          : answerEarly(request, value)
      return core.runRequest(request, ...chain)
    }
    return mode({ ...core, runRequest }, ...given)
  }
  return withReplays as () => void
}

/** By middy's rules: an `after` that answers is the last one, and what one throws goes to `onError`. */
async function answerThrough(afters: readonly Hook[], request: MiddyRequest, value: unknown): Promise<void> {
  request.response = value
  for (const after of afters) {
    const answer = await after(request)
    if (answer !== undefined) request.earlyResponse = answer
    if (Object.hasOwn(request, 'earlyResponse')) return
  }
  request.earlyResponse = request.response
}

/** What middy's `executionModeStandard` does. To import that would fail with middy 6. */
function standard({ middyRequest, runRequest }: Core, ...[befores, first, afters, onErrors, plugin]: Chain): unknown {
  let handler = first
  const middy = async (event: unknown, context: unknown): Promise<unknown> => {
    const request = middyRequest(event, context)
    plugin.requestStart?.(request)
    const end = async (): Promise<unknown> => plugin.requestEnd?.(request)
    const response = await runRequest(request, befores, handler, afters, onErrors, plugin).catch(async (error: unknown) => {
      await end().catch((cause: unknown) => {
        if (error instanceof Error) error.cause ??= cause
      })
      throw error
    })
    await end()
    return response
  }
  middy.handler = (another: unknown): unknown => {
    handler = another
    return middy
  }
  return middy
}
