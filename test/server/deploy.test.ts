import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { freePort } from '../../scripts/dynamodb-local.ts'
import { alonce, newFolder, SECRET, started } from './running.ts'

const fileOf = (name: string): string => readFileSync(join(import.meta.dirname, '../../deploy', name), 'utf8')
const unitOf = (name: string): Record<string, string> =>
  Object.fromEntries([...fileOf(name).matchAll(/^(\w+)=(.*)$/gm)].map(([, key, value]) => [key, value]))

/** A machine for the files' command lines: its own /var/lib, and a free port of loopback for 7420. */
async function machine() {
  const [root, port] = [newFolder(), await freePort()]
  const here = ([command, ...args]: readonly string[]): string[] => {
    expect(command).toBe('alonce')
    return args.map((arg) => arg.replace('/var/lib', root).replace(/[\d.]+:7420/, `127.0.0.1:${port}`))
  }
  return { root, here }
}

test('the systemd units serve from their state directory, and save a backup', async () => {
  const { root, here } = await machine()
  const [server, backup] = [unitOf('alonce.service'), unitOf(unitOf('alonce-backup.timer')['Unit'] ?? '')]
  const commandOf = ({ ExecStart = '', StateDirectory = '' }): string[] => {
    mkdirSync(join(root, StateDirectory))
    return here(ExecStart.split(' '))
  }
  expect(backup['EnvironmentFile']).toBe(server['EnvironmentFile'])
  const running = await started(commandOf(server), { ALONCE_SECRET: SECRET })
  await running.prints(new RegExp(`are in ${root}/${server['StateDirectory']}\\.`))
  expect(await alonce(commandOf(backup), { ALONCE_SECRET: SECRET })).toMatchObject({ status: 0 })
  expect(running.out).not.toContain(SECRET)
})

test('the Compose file serves from its volume, and is healthy', async () => {
  const { here } = await machine()
  const { command, environment, volumes, healthcheck } = parse(fileOf('compose.yaml')).services.alonce
  const env = Object.fromEntries(Object.keys(environment).map((name) => [name, SECRET]))
  expect(fileOf('Dockerfile')).toContain(`COPY alonce-${JSON.parse(fileOf('../package.json')).version}.tgz`)
  expect(volumes).toEqual([`records:${command[command.indexOf('--data') + 1]}`])
  const entrypoint = JSON.parse(/^ENTRYPOINT (.*)/m.exec(fileOf('Dockerfile'))?.[1] ?? '')
  await (await started(here([...entrypoint, ...command]), env)).prints(/Bearer/)
  expect(await alonce(here(healthcheck.test.slice(1)), env)).toMatchObject({ status: 0 })
})
