import { once } from 'node:events'
import { resolve } from 'node:path'
import { systemRuntime } from '../../runtime.ts'
import { WrongFolderError } from '../../server/mistakes.ts'
import { type ServerEvent, type ServerSettings, serverSettings } from '../../server/options.ts'
import { recoverFolder } from '../../server/recover.ts'
import { type Restored, restoreBackup } from '../../server/restore.ts'
import { type RunningServer, startServer } from '../../server/server.ts'
import { durationText } from '../format.ts'
import { STATUS, STOP_SIGNALS } from '../host.ts'
import { type Session, TABLE_OPTIONS } from '../session.ts'
import { fileError } from './remote.ts'

type Text = 'data' | 'name' | 'listen' | 'address' | 'members' | 'join' | 'tlsCert' | 'tlsKey' | 'tlsCa' | 'electionTimeoutMs'
export type ServeOptions = { readonly [name in Text]?: string } & { readonly insecure?: boolean }

/** Each flag has its variable. Secrets have no flags: everybody on the machine can read a command line. */
function settingsOf(session: Session, options: ServeOptions): ServerSettings {
  session.refuseOptions(['store', ...TABLE_OPTIONS], 'a server keeps its own records, in the folder of --data')
  const { env } = session.host
  const given = (name: Text): string | undefined => options[name] ?? env[`ALONCE_${name.replace(/[A-Z]/g, '_$&').toUpperCase()}`]
  const [cert, key, ca, timeout] = (['tlsCert', 'tlsKey', 'tlsCa', 'electionTimeoutMs'] as const).map(given)
  return serverSettings({
    data: given('data'),
    name: given('name'),
    listen: given('listen'),
    address: given('address'),
    members: given('members')?.split(/\s*,\s*/),
    join: given('join')?.split(/\s*,\s*/),
    tls: (cert ?? key ?? options.tlsCa) === undefined ? undefined : { cert: cert ?? '', key: key ?? '', ca: ca ?? '' },
    electionTimeoutMs: timeout === undefined ? undefined : Number(timeout),
    secret: env['ALONCE_SECRET'],
    clientSecret: env['ALONCE_CLIENT_SECRET'],
    insecure: options.insecure,
  })
}

/** `alonce serve`: until a signal comes, the disk fails, or the member is removed. */
export async function serve(session: Session, options: ServeOptions): Promise<number> {
  const settings = settingsOf(session, options)
  const stop = new AbortController()
  const signalled = once(stop.signal, 'abort')
  const removeListeners = session.host.onSignals(STOP_SIGNALS, () => stop.abort())
  // The server must outlive whoever has read its first lines, and start though its log is on the full disk.
  session.host.outliveOutput?.()
  const report = (event: ServerEvent): void => session.log(event, event.message)
  try {
    const server = await startServer(settings, report, stop.signal)
    session.print({ event: 'serving', address: server.address, ...server.status }, greeting(server, settings))
    void signalled.then(server.stop)
    const failure = await server.ended
    if (failure) return failure instanceof WrongFolderError ? STATUS.usage : STATUS.failed
  } catch (error) {
    if (!stop.signal.aborted) throw error
  } finally {
    removeListeners()
  }
  session.log({ event: 'stopped' }, `Stopped. Everything is in ${settings.data}.`)
  return STATUS.done
}

function greeting({ address, status }: RunningServer, { secret, clientSecret, listen, members, tls }: ServerSettings): string {
  const variable = clientSecret === secret ? '$ALONCE_SECRET' : '$ALONCE_CLIENT_SECRET'
  const [header, user] = secret === undefined ? ['', ''] : [` -H "Authorization: Bearer ${variable}"`, `:${variable}@`]
  const [http, raft, query] = tls ? [`--cacert ${tls.ca} https`, 'rafts', `?ca=${tls.ca}`] : ['http', 'raft', '']
  const beyond = listen.host === '0.0.0.0' || listen.host === '::' ? ' and all other addresses of this machine' : ''
  // The recorded members are those of the last snapshot, until the log is applied.
  const all = members.length > 0 ? members : status.members.map((member) => member.address)
  const servers = all.length > 1 ? all.join(',') : address
  return `Alonce serves on ${address}${beyond}, as member ${status.name} of cluster ${status.clusterId.slice(0, 8)}.
Its records are in ${status.data}.

Take a lock:
  curl ${http}://${address}/v1/locks/nightly/acquire${header} -d '{"owner":"try-${systemRuntime.random.id().slice(0, 6)}","leaseMs":60000}'
Use it in your code:
  ALONCE_URL=${raft}://${user}${servers}${query}
`
}

export async function restore(session: Session, file: string, options: ServeOptions): Promise<number> {
  const settings = settingsOf(session, options)
  const restored = await restoreBackup(resolve(file), settings).catch((error) => {
    throw fileError(file, error)
  })
  return founded(session, restored, settings)
}

export async function recover(session: Session, options: ServeOptions): Promise<number> {
  const settings = settingsOf(session, options)
  return founded(session, await recoverFolder(settings), settings)
}

function founded(session: Session, restored: Restored, settings: ServerSettings): number {
  const asOf = restored.asOfMs ? ` They are as of ${new Date(restored.asOfMs).toISOString()}, by the server's clock.` : ''
  session.print(
    { ...restored, data: settings.data },
    `Restored ${restored.records} records as the new cluster ${restored.clusterId.slice(0, 8)}, and raised all fences.${asOf} Operations that they lack can run again.
If an old member still runs, stop it for good, and wait for the longest lease. Wait as long if this machine's clock may be behind the old cluster's time, which can be ahead of a right clock. Then, with your usual options: alonce serve --data ${settings.data}
It grants nothing for its first ${durationText(restored.quietMs)}, because earlier holders may still be at work.
`,
  )
  return STATUS.done
}
