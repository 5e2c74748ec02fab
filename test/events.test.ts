import { execFile } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { type AlonceEvent, askHook, emit, emitWarning } from '../lib/events.ts'

const event = (name: AlonceEvent['event']): AlonceEvent => ({ event: name, kind: 'lock', store: 'memory', key: 'lock/a' })

describe('events', () => {
  afterEach(() => vi.restoreAllMocks())

  test('I37 a console that throws does not stop what follows the event, such as sending a result on', () => {
    const warning = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
    vi.spyOn(console, 'warn').mockImplementation(() => {
      throw new Error('ENOSPC')
    })
    emit(event('completion-failed'), undefined)
    // Node would print it through the same console.
    expect(warning).not.toHaveBeenCalled()
  })

  test('I37 a hook may return a thenable that calls back unchecked, as the reply of Fastify does', () => {
    const waiting: (() => void)[] = []
    // biome-ignore lint/suspicious/noThenProperty: it is the subject
    const reply = { then: (fulfilled: () => void) => waiting.push(fulfilled) }
    vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
    emit(event('replayed'), () => reply)
    askHook<unknown>('storeWhen', () => reply, true)
    expect(waiting).toEqual([expect.any(Function), expect.any(Function)])
  })

  test('I37 a listener may fail with an error whose message is no text', () => {
    const fail = (): never => {
      throw Object.assign(new Error(), { message: Object.create(null) })
    }
    expect(() => emit(event('started'), fail)).not.toThrow()
  })

  test('are published on a diagnostics channel of their name', () => {
    const seen: unknown[] = []
    const listener = (message: unknown): number => seen.push(message)
    subscribe('alonce:acquired', listener)
    emit(event('acquired'), undefined)
    unsubscribe('alonce:acquired', listener)
    emit(event('acquired'), undefined)
    expect(seen).toEqual([event('acquired')])
  })

  test('without a listener, those that cost money print one line of JSON', () => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    for (const name of ['lost', 'completion-failed', 'run-unprotected', 'acquired', 'replayed'] as const)
      emit(event(name), undefined)
    const lines = warn.mock.calls.map(([line]) => JSON.parse(String(line)) as { alonce: string })
    expect(lines.map((line) => line.alonce)).toEqual(['lost', 'completion-failed', 'run-unprotected'])
  })

  test('so does a result that could not be stored: its first caller is served, and notices nothing', () => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    emit(event('completed'), undefined)
    emit({ ...event('completed'), code: 'RESULT_TOO_LARGE' }, undefined)
    expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('RESULT_TOO_LARGE'))
  })

  test('with a listener nothing is printed', () => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    const seen: AlonceEvent[] = []
    emit(event('lost'), (e) => seen.push(e))
    expect(seen).toHaveLength(1)
    expect(warn).not.toHaveBeenCalled()
  })

  test('a subscriber of the channel that throws ends the process, as with every channel of Node', async () => {
    const script = `
      import { subscribe } from 'node:diagnostics_channel'
      import { withLock } from 'alonce'
      import { memoryStore } from 'alonce/memory'
      subscribe('alonce:acquired', () => { throw new Error('subscriber broke') })
      await withLock({ store: memoryStore(), key: 'k' }, () => undefined)`
    const args = ['--conditions=@alonce/source', '--input-type=module', '--eval', script]
    const ended = promisify(execFile)(process.execPath, args, { cwd: join(import.meta.dirname, '..') })
    await expect(ended).rejects.toMatchObject({ code: 1, stderr: expect.stringContaining('subscriber broke') })
  })

  test.each(['console.error = log', "process.on('warning', log)"])(
    'I37 a warning that goes to a logger that throws does not end the process: %s',
    async (routing) => {
      const script = `
        import { setImmediate as turn } from 'node:timers/promises'
        import { withLock } from 'alonce'
        import { memoryStore } from 'alonce/memory'
        const log = () => { throw new Error('ENOSPC') }
        ${routing}
        await withLock({ store: memoryStore(), key: 'k', onEvent: log }, () => turn())
        await turn()
        console.log('done')
        process.emitWarning('that of the application is left alone')`
      const args = ['--conditions=@alonce/source', '--input-type=module', '--eval', script]
      const ended = promisify(execFile)(process.execPath, args, { cwd: join(import.meta.dirname, '..') })
      await expect(ended).rejects.toMatchObject({ code: 1, stdout: 'done\n' })
    },
  )

  test('the guard of a warning does not stay, though a replaced process.emitWarning throws', async () => {
    const before = process.emit
    vi.spyOn(process, 'emitWarning').mockImplementation(() => {
      throw new Error('ENOSPC')
    })
    emitWarning('alonce: something')
    await new Promise(setImmediate)
    expect(process.emit).toBe(before)
  })

  test('a listener that throws does not disturb the code that is protected', () => {
    const warning = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
    emit(event('acquired'), () => {
      throw new Error('listener broke')
    })
    expect(String(warning.mock.calls[0]?.[0])).toContain('listener broke')
  })
})

test('many copies of the package share one listener of standard error: Node would warn of a leak', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  for (let copy = 0; copy < 20; copy++) {
    vi.resetModules()
    ;(await import('../lib/events.ts')).emitWarning('ours')
  }
  expect(warned.mock.calls.map(String).filter((text) => text !== 'ours')).toEqual([])
})

test('I11 a warning does not throw where standard error can’t be opened: a result may be on its way', async () => {
  const { printWarning } = await import('../lib/events.ts')
  using warned = vi.spyOn(console, 'warn').mockReturnValue()
  using _ = vi.spyOn(process, 'stderr', 'get').mockImplementation(() => {
    throw new Error('open EEXIST')
  })
  printWarning({ alonce: 'lost' })
  expect(warned).toHaveBeenCalledOnce()
})
