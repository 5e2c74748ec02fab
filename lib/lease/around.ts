import { innermost, isEarly, isOver, type LeaseEndedError, outwards, type Run, type Signalling } from './ended.ts'

/** A middleware can't run the handler within its lock or operation: it puts the handles into the context. */
interface Exposing {
  readonly alonce?: Pick<Run, 'lock' | 'operation'>
}

/** The locks and operations that a call relies on when it begins. One that is over is only an earlier job of a queue. */
export function leasesAround(context?: object): readonly Signalling[] {
  const exposed = (context as Exposing | undefined)?.alonce
  const runs = [innermost('locks'), innermost('operations')].flatMap((from) => outwards(from, isOver))
  const handles = [exposed?.lock, exposed?.operation, ...runs.map((run) => run.lock ?? run.operation)]
  return handles.filter((handle): handle is Signalling => handle?.hasEndedEarly === false)
}

/** Why code must not start after its wait: one of these has ended before its time, and another may be doing the same work. */
export const earlyEndOf = (leases: readonly Signalling[]): LeaseEndedError | undefined =>
  leases
    .flatMap((one) => one.locks ?? one)
    .filter(({ hasEndedEarly }) => hasEndedEarly)
    .map(({ signal }) => signal.reason)
    .find((end) => end && isEarly(end.reason))
