import { readable } from '../check.ts'
import { innermost, isEarly, type LeaseEndedError, outwards, type Run, type Signalling } from './ended.ts'

/** A middleware can't run the handler within its lock or operation: it puts the handles into the context. */
interface Exposing {
  readonly alonce?: Pick<Run, 'lock' | 'operation'>
}

export const runsAround = (until?: (run: Run) => unknown): Run[] => [
  ...outwards(innermost('locks'), until),
  ...outwards(innermost('operations'), until),
]

/** The locks and operations that a call relies on when it begins. One that is over is only an earlier job of a queue. */
export function leasesAround(context?: object): readonly Signalling[] {
  const exposed = (context as Exposing | undefined)?.alonce
  const handles = [exposed?.lock, exposed?.operation, ...runsAround((run) => run.isOver).map((run) => run.lock ?? run.operation)]
  return handles.filter((handle): handle is Signalling => handle?.hasCut === false)
}

/** What a host or a caller hands to the function: middy's third argument, a `Request`, the signal of a lock. */
export const signalsAmong = (args: readonly unknown[]): readonly AbortSignal[] =>
  args
    .flatMap((given) => [given, ...['signal', 'abortSignal'].map((name) => readable(() => Object(given)[name]))])
    .filter((one) => readable(() => one instanceof AbortSignal))

export const hasCut = (handle: Signalling | undefined): boolean => handle?.hasCut === true

/** Why code must not start after its wait: one of these has ended before its time, and another may be doing the same work. */
export const earlyEndOf = (leases: readonly Signalling[]): LeaseEndedError | undefined =>
  leases
    .filter(hasCut)
    .map(({ signal }) => signal.reason)
    .find((end) => end && isEarly(end.reason))
