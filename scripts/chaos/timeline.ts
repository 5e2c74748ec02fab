interface Second {
  answered: number
  failed: number
  slowestMs: number
}

const PANELS = [
  ['answered', 'calls answered in a second', '#0969da'],
  ['failed', 'calls that failed with STORE_UNAVAILABLE', '#cf222e'],
  ['slowestMs', 'slowest answer, in ms', '#8c959f'],
] as const
const MARGIN = 16
const TOP = 120
const PANEL = 100
const BAR = 70
const BOTTOM = TOP + PANELS.length * PANEL

/** What the clients saw in each second, and the faults. */
export class Timeline {
  answered = 0
  failed = 0
  readonly faults: { readonly name: string; readonly atMs: number }[] = []
  readonly #seconds: Second[] = []

  onAnswer(askedAt: number, now: number): void {
    const second = this.#second(now)
    second.answered++
    second.slowestMs = Math.max(second.slowestMs, Math.round(now - askedAt))
    this.answered++
  }

  onFailure(now: number): void {
    this.#second(now).failed++
    this.failed++
  }

  /** An SVG. That of a long run is wide. */
  plot(title: string): string {
    const seconds = Math.max(1, this.#seconds.length)
    const step = Math.max(6, Math.floor(800 / seconds))
    const [width, height] = [2 * MARGIN + seconds * step, BOTTOM + 30]
    const x = (second: number): number => Math.round(MARGIN + second * step)
    const faults = this.faults.map(
      ({ name, atMs }) =>
        `<g transform="translate(${x(atMs / 1000)} ${TOP})"><path d="M0 0V${BOTTOM - TOP}" stroke="#d0d7de"/><text transform="rotate(-90)" x="4" y="4">${name}</text></g>`,
    )
    const ticks = Array.from({ length: Math.ceil(seconds / 10) }, (_, i) => 10 * i)
    return [
      `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" role="img" aria-label="${title}" font-family="system-ui, sans-serif" font-size="12" fill="#1f2328">`,
      `<rect width="${width}" height="${height}" rx="8" fill="#ffffff"/>`,
      `<text x="${MARGIN}" y="28" font-size="17" font-weight="600">${title}</text>`,
      ...faults,
      ...PANELS.map((panel, i) => `<g transform="translate(${MARGIN} ${TOP + (i + 1) * PANEL})">${this.#panel(panel, step)}</g>`),
      ...ticks.map((second) => `<text x="${x(second)}" y="${BOTTOM + 18}">${second} s</text>`),
      '</svg>\n',
    ].join('\n')
  }

  #panel([field, label, colour]: (typeof PANELS)[number], step: number): string {
    const most = this.#seconds.reduce((high, second) => Math.max(high, second[field]), 0)
    const bars = this.#seconds.map((second, i) => `M${(i + 0.5) * step} 0v-${Math.ceil((BAR * second[field]) / (most || 1))}`)
    return `<text y="-${BAR + 8}">${label} (at most ${most})</text><path d="${bars.join('')}" stroke="${colour}" stroke-width="${step - 1}"/>`
  }

  #second(now: number): Second {
    while (this.#seconds.length <= now / 1000) this.#seconds.push({ answered: 0, failed: 0, slowestMs: 0 })
    return this.#seconds.at(-1) as Second
  }
}
