import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parse, parseAllDocuments } from 'yaml'
import { addressesAt } from '../../lib/server/addresses.ts'
import { serverSettings } from '../../lib/server/options.ts'
import { freePort } from '../../scripts/dynamodb-local.ts'
import { newAddress } from './cluster.ts'
import { alonce, newFolder, SECRET, started } from './running.ts'

const fileOf = (name: string): string => readFileSync(join(import.meta.dirname, '../../deploy', name), 'utf8')
const unitOf = (name: string): Record<string, string> =>
  Object.fromEntries([...fileOf(name).matchAll(/^(\w+)=(.*)$/gm)].map(([, key, value]) => [key, value]))

const variablesOf = (name: string): Record<string, string> =>
  Object.fromEntries([...fileOf(name).matchAll(/^Environment=(\w+)=(.*)$/gm)].map(([, key, value]) => [key, value]))

/** A machine for the files' command lines: its own /var/lib, and a free port of loopback for 7420. */
async function machine() {
  const [root, port] = [newFolder(), await freePort()]
  const here = ([command, ...args]: readonly string[]): string[] => {
    expect(command).toBe('alonce')
    return args.map((arg) => arg.replace('/var/lib', root))
  }
  // No flag may name the port: it would hide the operator's variables, also those of TLS.
  return { root, here, env: { ALONCE_SECRET: SECRET, ALONCE_LISTEN: `127.0.0.1:${port}` } }
}

test('the systemd units serve from their state directory, and save a backup', async () => {
  const { root, here, env } = await machine()
  const [server, backup] = [unitOf('alonce.service'), unitOf(unitOf('alonce-backup.timer')['Unit'] ?? '')]
  const commandOf = ({ ExecStart = '', StateDirectory = '' }): string[] => {
    mkdirSync(join(root, StateDirectory))
    return here(ExecStart.split(' '))
  }
  expect(backup['EnvironmentFile']).toBe(server['EnvironmentFile'])
  const ALONCE_DATA = String(variablesOf('alonce.service')['ALONCE_DATA']).replace('/var/lib', root)
  // Without a flag, which would hide a folder in the operator's variables: the server would begin empty beside the restored one.
  expect(server['ExecStart']).toBe('alonce serve')
  const running = await started(commandOf(server), { ...env, ALONCE_DATA })
  await running.prints(new RegExp(`are in ${root}/${server['StateDirectory']}\\.`))
  expect(await alonce(commandOf(backup), env)).toMatchObject({ status: 0 })
  expect(running.out).not.toContain(SECRET)
})

test('systemd does not give up on the server: by default it does after five starts in ten seconds', () => {
  expect(fileOf('alonce.service').split('[Service]')[0]).toMatch(/^StartLimitIntervalSec=0$/m)
})

test('the Compose file serves from its volume, and is healthy', async () => {
  const { here, env } = await machine()
  const { command, environment, volumes, healthcheck } = parse(fileOf('compose.yaml')).services.alonce
  expect(Object.keys(environment)).toEqual(Object.keys(env))
  expect(fileOf('Dockerfile')).toContain(`COPY alonce-${JSON.parse(fileOf('../package.json')).version}.tgz`)
  expect(volumes).toEqual([`records:${command[command.indexOf('--data') + 1]}`])
  const entrypoint = JSON.parse(/^ENTRYPOINT (.*)/m.exec(fileOf('Dockerfile'))?.[1] ?? '')
  await (await started(here([...entrypoint, ...command]), env)).prints(/Bearer/)
  expect(await alonce(here(healthcheck.test.slice(1)), env)).toMatchObject({ status: 0 })
})

/** Starts the line on each of the hosts, which are ports of loopback here. Resolves to their addresses when they have a leader. */
async function clusterOf(
  hosts: readonly string[],
  args: readonly string[],
  env: Record<string, string>,
): Promise<readonly string[]> {
  const listed = env['ALONCE_MEMBERS'] ?? ''
  const members = listed.split(',')
  expect(hosts.map((name) => addressesAt(serverSettings({ name, members, secret: SECRET }), 7420).told)).toEqual(members)
  const addresses = await Promise.all(hosts.map(newAddress))
  const start = async (ALONCE_LISTEN: string, i: number): Promise<unknown> => {
    const here = (text: string): string => text.replace('/var/lib', newFolder).replace(listed, addresses.join())
    const own = { ...JSON.parse(here(JSON.stringify(env))), ALONCE_SECRET: SECRET, ALONCE_LISTEN, ALONCE_NAME: hosts[i] }
    return (await started(args.map(here), own)).prints(/ leads\./)
  }
  await Promise.all(addresses.map(start))
  return addresses
}

test('the systemd unit makes a cluster with the line that it names', async () => {
  const [, ALONCE_MEMBERS = ''] = /ALONCE_MEMBERS=(\S+)/.exec(fileOf('alonce.service')) ?? []
  const args = unitOf('alonce.service')['ExecStart']?.split(' ').slice(1) ?? []
  expect(await clusterOf(['a', 'b', 'c'], args, { ...variablesOf('alonce.service'), ALONCE_MEMBERS })).toHaveLength(3)
})

test('the Compose file of three makes a cluster, each member with its own volume', async () => {
  const { services } = parse(fileOf('compose.cluster.yaml'), { merge: true })
  const { command, environment } = services.a
  for (const hostname of Object.keys(services))
    expect(services[hostname]).toMatchObject({ hostname, command, volumes: [`${hostname}:${command[2]}`] })
  await clusterOf(Object.keys(services), command, environment)
})

test('the StatefulSet makes a cluster whose probes answer, and its budget keeps a majority', async () => {
  const [service, { metadata, spec }, budget] = parseAllDocuments(fileOf('kubernetes.yaml')).map((document) => document.toJS())
  const { labels } = spec.template.metadata
  const [{ args, env, volumeMounts, livenessProbe, readinessProbe }] = spec.template.spec.containers
  expect(service).toMatchObject({
    metadata: { name: spec.serviceName },
    spec: { selector: labels, publishNotReadyAddresses: true },
  })
  expect(budget.spec.selector.matchLabels).toEqual(labels)
  expect(budget.spec.maxUnavailable).toBeLessThan(spec.replicas / 2)
  expect(volumeMounts).toEqual([{ name: spec.volumeClaimTemplates[0].metadata.name, mountPath: args[2] }])
  const pods = Array.from({ length: spec.replicas }, (_, i) => `${metadata.name}-${i}`)
  const [namespace, { name, value }] = env
  for (const address of await clusterOf(pods, args, { [name]: value.replaceAll(`$(${namespace.name})`, 'shop') }))
    for (const { httpGet } of [livenessProbe, readinessProbe])
      await expect.poll(async () => (await fetch(`http://${address}${httpGet.path}`)).status).toBe(200)
})
