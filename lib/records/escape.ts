/** Writes each match as JSON does: `\u00dc`. The pattern must be global, and match one UTF-16 unit. */
export const escapeUnits = (text: string, units: RegExp): string =>
  text.replace(units, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
