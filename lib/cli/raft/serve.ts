import { resolve } from 'node:path'
import { type ServerEvent, type ServerSettings, serverSettings } from '../../server/options.ts'
import { restoreBackup } from '../../server/restore.ts'
import { type RunningServer, startServer } from '../../server/server.ts'
import { durationText } from '../format.ts'
import { STATUS, STOP_SIGNALS } from '../host.ts'
import type { Session } from '../session.ts'
import { fileError } from './remote.ts'

export interface ServeOptions {
  readonly data?: string | undefined
  readonly name?: string | undefined
  readonly listen?: string | undefined
  readonly insecure?: boolean | undefined
}

/** Secrets have no flags: everybody on the machine can read a command line. */
function settingsOf({ host: { env } }: Session, options: ServeOptions): ServerSettings {
  return serverSettings({
    data: options.data ?? env['ALONCE_DATA'],
    name: options.name ?? env['ALONCE_NAME'],
    listen: options.listen ?? env['ALONCE_LISTEN'],
    secret: env['ALONCE_SECRET'],
    clientSecret: env['ALONCE_CLIENT_SECRET'],
    insecure: options.insecure,
  })
}

/** `alonce serve`: until a signal comes, or the disk fails. */
export async function serve(session: Session, options: ServeOptions): Promise<number> {
  const settings = settingsOf(session, options)
  const signalled = Promise.withResolvers<unknown>()
  const removeListeners = session.host.onSignals(STOP_SIGNALS, signalled.resolve)
  // To standard error: the server must outlive whoever has read its first lines.
  const report = (event: ServerEvent): void => session.log(event, event.message)
  try {
    const server = await startServer(settings, report)
    session.print({ event: 'serving', address: server.address, ...server.status }, greeting(server, settings))
    void signalled.promise.then(server.stop)
    if (await server.ended) return STATUS.failed
    session.log({ event: 'stopped' }, `Stopped. Everything is in ${settings.data}.`)
    return STATUS.done
  } finally {
    removeListeners()
  }
}

function greeting({ address, status }: RunningServer, { secret, listen }: ServerSettings): string {
  const [header, user] = secret === undefined ? ['', ''] : [' -H "Authorization: Bearer $ALONCE_SECRET"', ':$ALONCE_SECRET@']
  const beyond = listen.host === '0.0.0.0' || listen.host === '::' ? ' and all other addresses of this machine' : ''
  return `Alonce serves on ${address}${beyond}, as member ${status.name} of cluster ${status.clusterId.slice(0, 8)}.
Its records (${status.records}) are in ${status.data}.

Take a lock:
  curl http://${address}/v1/locks/nightly/acquire${header} -d '{"owner":"try-${status.term}","leaseMs":60000}'
Use it in your code:
  ALONCE_URL=raft://${user}${address}
`
}

export async function restore(session: Session, file: string, options: ServeOptions): Promise<number> {
  const settings = settingsOf(session, options)
  const restored = await restoreBackup(resolve(file), settings).catch((error) => {
    throw fileError(file, error)
  })
  session.print(
    { ...restored, data: settings.data },
    `Restored ${restored.records} records as the new cluster ${restored.clusterId.slice(0, 8)}, and raised all fences. What has run since the backup can run again.
Make sure that the old server is stopped for good, then: alonce serve --data ${settings.data}
It grants nothing for its first ${durationText(restored.quietMs)}, because earlier holders may still be at work.
`,
  )
  return STATUS.done
}
