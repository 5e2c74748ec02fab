/** How long a test waits for what must happen. How fast it happens is not tested: the machine may be busy with other work. */
export const PATIENCE_MS = 240_000

/** Ends a test or a hook that hangs. It is longer than any wait in it, so that the wait can say what did not happen. */
export const TIMEOUT_MS = process.env['ALONCE_LONG'] === '1' ? 1_800_000 : 600_000

/** For a store on a real server, in real time: by default it gives up after three seconds. */
export const PATIENT = { requestTimeoutMs: 60_000, totalTimeoutMs: PATIENCE_MS } as const
