/** In place of a value that can't be stored. No codec has this name, so reading it fails. */
export const NO_VALUE = '?:'
/** In place of the value of a step that has left work for later, as an Observable does: that may have begun, or never will. */
export const NO_OUTCOME = '!:'

/** It only says that the step was taken. */
export const isNote = (value: string): boolean => value === NO_VALUE || value === NO_OUTCOME

/** The tries of such a step could keep a line full, and a store may refuse it though it takes others. */
export const isLargeStep = (value: string): boolean => value.length > 8192
