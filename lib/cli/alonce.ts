#!/usr/bin/env node
import { createRequire } from 'node:module'
import { homedir, hostname, userInfo } from 'node:os'
import { isAbsolute, join } from 'node:path'
import { createInterface } from 'node:readline/promises'
import { isatty } from 'node:tty'
import { readable } from '../check.ts'
import { type CliHost, STATUS } from './host.ts'
import { alonce } from './program.ts'

/** The command `alonce`. Only this file of the library uses the process's environment, streams and signals. */
const { stdout, stderr } = process
// Node has just made their pipes non-blocking, for all who share them: the job of another run would fail with EAGAIN.
if (process.argv.includes('run')) for (const stream of [stdout, stderr]) Object(stream)._handle?.setBlocking?.(true)
const manifest = createRequire(import.meta.url)('alonce/package.json') as { version: string }
/** A relative one does not count (XDG Base Directory Specification): each working folder would have locks of its own. */
const stateHome = process.env['XDG_STATE_HOME'] ?? ''
let needsOutput = true

const host: CliHost = {
  env: process.env,
  // Ends when the reader of a pipe has gone, as in `alonce ls | head`. Without standard error, `alonce run` must continue.
  out: output(stdout, ({ code }) => {
    if (!needsOutput) return void stderr.write(`Standard output can't be written (${code}). The command goes on.\n`)
    if (code === 'EPIPE') process.exit()
    stderr.write(`Standard output can't be written (${code}). What the command has changed stays changed.\n`)
    process.exit(STATUS.failed)
  }),
  outliveOutput: () => {
    needsOutput = false
  },
  err: output(stderr, () => undefined),
  ask: isatty(0) && stderr.isTTY ? ask : undefined,
  // The user of a container may have no name, and no home.
  user: `${readable(() => userInfo().username) ?? 'unknown'}@${hostname()}`,
  label: `${hostname()} pid ${process.pid}`,
  stateFolder: join(isAbsolute(stateHome) ? stateHome : join(readable(homedir) ?? '', '.local/state'), 'alonce'),
  versions: { alonce: manifest.version, node: process.versions.node },
  onSignals: (signals, action) => {
    const listen = (signal: NodeJS.Signals): void => action(signal as (typeof signals)[number])
    for (const signal of signals) process.on(signal, listen)
    return () => {
      for (const signal of signals) process.off(signal, listen)
    }
  },
}

function output(stream: NodeJS.WriteStream, onClosed: (error: NodeJS.ErrnoException) => void): CliHost['out'] {
  stream.on('error', onClosed)
  return {
    write: (text) => stream.write(text),
    isTTY: stream.isTTY === true,
    get columns() {
      return stream.columns
    },
  }
}

async function ask(question: string): Promise<string> {
  using lines = createInterface({ input: process.stdin, output: stderr })
  return await lines.question(question)
}

// Node would open its debugger to every user of the machine, and with it the store's password.
process.on('SIGUSR1', () => undefined)

process.exitCode = await alonce(process.argv.slice(2), host)
