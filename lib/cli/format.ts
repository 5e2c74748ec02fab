import { InvalidArgumentError } from 'commander'
import { escapeUnits } from '../records/escape.ts'

export type Color = 'red' | 'green' | 'yellow' | 'dim' | 'bold'
export type Paint = (text: string, color: Color | undefined) => string

export interface Cell {
  readonly text: string
  readonly color?: Color | undefined
}

const SGR: { readonly [color in Color]: number } = { red: 31, green: 32, yellow: 33, dim: 2, bold: 1 }

export const paintWith = (colors: boolean): Paint => {
  if (!colors) return (text) => text
  return (text, color) => (color === undefined ? text : `\u001b[${SGR[color]}m${text}\u001b[0m`)
}

export interface Terminal {
  readonly paint: Paint
  /** `undefined`: lines may have any length. */
  readonly width: number | undefined
}

const GAP = 2
const MIN_WIDTH = 8
const MIN_LAST_WIDTH = 24

/**
 * Aligns columns, and escapes unprintable characters. Where the terminal is too narrow, the last column is wrapped and the widest of
 * the others are shortened.
 */
export function columns(rows: readonly (readonly Cell[])[], { paint, width = Number.MAX_SAFE_INTEGER }: Terminal): string {
  const cells = rows.map((row) => row.map(({ text, color }) => ({ text: printable(text), color })))
  const count = Math.max(0, ...cells.map((row) => row.length))
  const natural = Array.from({ length: count }, (_, index) => Math.max(...cells.map((row) => widthOf(row[index]?.text ?? ''))))
  const widths = fitted(natural, width)
  return cells
    .flatMap((row) => wrapped(row, widths))
    .map((row) => `${line(row, widths, paint)}\n`)
    .join('')
}

function fitted(natural: readonly number[], width: number): readonly number[] {
  const others = natural.slice(0, -1)
  const last = natural.at(-1) ?? 0
  const room = (): number => width - others.reduce((sum, other) => sum + other + GAP, 0)
  while (room() < Math.min(last, MIN_LAST_WIDTH)) {
    const widest = Math.max(...others)
    if (widest <= MIN_WIDTH) break
    others[others.indexOf(widest)] = widest - 1
  }
  return [...others, Math.max(Math.min(last, MIN_LAST_WIDTH), Math.min(last, room()))]
}

/** The row, and below it the rest of its last cell. */
function wrapped(row: readonly Cell[], widths: readonly number[]): readonly (readonly Cell[])[] {
  const shown = row.map(({ text, color }, index) =>
    index < widths.length - 1 ? { text: shortened(text, widths[index] ?? 0), color } : { text, color },
  )
  const last = shown[widths.length - 1]
  if (!last) return [shown]
  const [first = '', ...rest] = wordsIn(last.text, widths.at(-1) ?? 0)
  const empty = shown.slice(0, -1).map(() => ({ text: '' }))
  return [[...shown.slice(0, -1), { ...last, text: first }], ...rest.map((text) => [...empty, { ...last, text }])]
}

/** Lines of whole words. A longer word has a line of its own, so that it can be copied. */
function wordsIn(text: string, width: number): readonly string[] {
  const lines: string[] = []
  for (const word of text.split(' ')) {
    const longer = lines.length > 0 ? `${lines.at(-1)} ${word}` : word
    if (lines.length > 0 && widthOf(longer) <= width) lines[lines.length - 1] = longer
    else lines.push(word)
  }
  return lines
}

function line(row: readonly Cell[], widths: readonly number[], paint: Paint): string {
  const painted = row.map(({ text, color }, index) => {
    const padding = index === row.length - 1 ? 0 : (widths[index] ?? 0) - widthOf(text)
    return `${paint(text, color)}${' '.repeat(padding)}`
  })
  return painted.join(' '.repeat(GAP)).trimEnd()
}

/**
 * Characters that could control a terminal or hide text: C0 and C1 controls, marks that change the direction of text, characters
 * without width, and single surrogates. Labels and reasons in records may contain them.
 */
const UNPRINTABLE =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: finding them is the purpose
  /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]|\p{Surrogate}/gu
const WIDE =
  /\p{Emoji_Presentation}|[\u1100-\u115f\u2e80-\u303e\u3041-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe4f\uff00-\uff60]/u

/** Writes unprintable characters as `\u001b`. */
export const printable = (text: string): string => escapeUnits(text, UNPRINTABLE)

/** JSON in one line, with unprintable characters escaped. */
export const jsonLine = (value: unknown): string => printable(JSON.stringify(value))

/** How every error is printed with `--json`. */
export const errorLine = (code: string, message: string): string => `${jsonLine({ error: { code, message } })}\n`

/** The approximate width of a text in a terminal. */
export function widthOf(text: string): number {
  let width = 0
  for (const character of text) width += WIDE.test(character) ? 2 : 1
  return width
}

function shortened(text: string, maxWidth: number): string {
  if (widthOf(text) <= maxWidth) return text
  let kept = ''
  let width = 1
  for (const character of text) {
    width += widthOf(character)
    if (width > maxWidth) break
    kept += character
  }
  return `${kept}…`
}

const UNITS: { readonly [unit: string]: number } = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }
const MINUTE = 60_000
const HOUR = 3_600_000
const DAY = 86_400_000

/** Parses an option such as `30s`. The unit is required. */
export function durationOption(minMs: number, maxMs: number): (text: string) => number {
  return (text) => {
    const [, digits, unit = ''] = /^(\d{1,13}(?:\.\d{1,3})?)(ms|s|m|h|d)$/.exec(text) ?? []
    if (digits === undefined) throw new InvalidArgumentError('Give a number with its unit: 500ms, 30s, 5m (minutes), 2h, 90d.')
    const ms = Math.round(Number(digits) * (UNITS[unit] ?? 0))
    if (ms < minMs || ms > maxMs) throw new InvalidArgumentError(`It must be from ${minMs} ms to ${durationText(maxMs)}.`)
    return ms
  }
}

export function countOption(min: number, max: number): (text: string) => number {
  return (text) => {
    const count = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN
    if (Number.isSafeInteger(count) && count >= min && count <= max) return count
    throw new InvalidArgumentError(`It must be a whole number from ${min} to ${max}.`)
  }
}

/** `119 s`, `2 min`, `47 h`: whole numbers of the unit that gives up to three digits. */
export function durationText(ms: number): string {
  const length = Math.abs(ms)
  if (length < 1000) return 'less than 1 s'
  if (length < 2 * MINUTE) return `${Math.floor(length / 1000)} s`
  if (length < 2 * HOUR) return `${Math.floor(length / MINUTE)} min`
  if (length < 2 * DAY) return `${Math.floor(length / HOUR)} h`
  return `${Math.floor(length / DAY)} d`
}

/** `in 30 s`, `2 h ago` */
export const relativeTime = (ms: number, now: number): string =>
  ms > now ? `in ${durationText(ms - now)}` : `${durationText(now - ms)} ago`

const MAX_DATE_MS = 8_640_000_000_000_000

/** ISO 8601. @returns `undefined` if `Date` can't represent the time */
export const iso = (ms: number | undefined): string | undefined =>
  ms === undefined || Math.abs(ms) > MAX_DATE_MS ? undefined : new Date(ms).toISOString()

/** Removes the progress line from the terminal. */
export const CLEAR_LINE = '\r\u001b[K'

export interface StoreClock {
  readonly now: number
  /** As in `Backend`. */
  readonly hasOwnTime?: boolean | undefined
}

export const moment = (ms: number, { now, hasOwnTime }: StoreClock): string =>
  `${relativeTime(ms, now)}${hasOwnTime ? '' : ` (${iso(ms) ?? 'never'})`}`

export const ending = (ms: number, clock: StoreClock): string => `${ms > clock.now ? 'ends' : 'ended'} ${moment(ms, clock)}`

export const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(bytes < 1e7 ? 1 : 0)} MB`
