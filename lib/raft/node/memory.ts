/** A failure of this member, not of the command: the others apply it. The whole message counts, since a key may be part of one. */
export const isOutOfMemory = (error: unknown): boolean =>
  error instanceof Error &&
  (error.message === 'Array buffer allocation failed' || (error as NodeJS.ErrnoException).code === 'ERR_MEMORY_ALLOCATION_FAILED')
