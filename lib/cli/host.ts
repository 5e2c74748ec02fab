/** Everything that the command line uses of its process. `alonce.ts` provides the real one. */
export interface CliHost {
  readonly env: { readonly [name: string]: string | undefined }
  readonly out: Output
  readonly err: Output
  /** From now on, a failure of `out` does not end the process. */
  outliveOutput?(): void
  /** Asks the user a question. `undefined`: there is no terminal. */
  readonly ask: ((question: string) => Promise<string>) | undefined
  /** The user's name for the audit: `ann@host`. */
  readonly user: string
  /** The default label of locks: `host pid 4711`. */
  readonly label: string
  /** Of this user on this machine, for what `alonce run` keeps where nothing names a store. */
  readonly stateFolder: string
  readonly versions: { readonly alonce: string; readonly node: string }
  /** Calls `action` for each of these signals. @returns a function that removes the listeners */
  onSignals<S extends NodeJS.Signals>(signals: readonly S[], action: (signal: S) => void): () => void
}

export interface Output {
  write(text: string): unknown
  readonly isTTY: boolean
  /** The terminal's width. `undefined`: it is a file or a pipe. */
  readonly columns?: number | undefined
}

export type StopSignal = 'SIGINT' | 'SIGTERM' | 'SIGHUP'

export const STOP_SIGNALS: readonly StopSignal[] = ['SIGINT', 'SIGTERM', 'SIGHUP']

/** Exit statuses. They are documented in docs/operate/command-line.md, so their meaning must not change. */
export const STATUS = {
  done: 0,
  failed: 1,
  usage: 2,
  /** `run`: another caller holds the lock. */
  held: 3,
  /** There is no such record, or nothing to change. */
  nothing: 4,
  /** `run`: the lock was lost before the command ended. */
  lost: 5,
  /** `doctor`: warnings, but no errors. */
  warnings: 6,
  /** `run`: the same status as in a shell. */
  notExecutable: 126,
  notFound: 127,
  /** Plus the number of the signal, as in a shell. */
  signalled: 128,
} as const

/** The command line is wrong. */
export class UsageError extends Error {
  override readonly name = 'UsageError'
}
