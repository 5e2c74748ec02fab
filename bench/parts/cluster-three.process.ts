import { join } from 'node:path'
import { raftStore } from 'alonce/raft'
import { freePort } from '../../scripts/dynamodb-local.ts'
import { reportToParent } from './child.ts'
import { type CycleFigure, THREE, type ThreeWish } from './cluster.ts'
import { type Contender, measureCycles, redlockOn, total } from './cluster-cycles.ts'
import { etcdOn } from './cluster-etcd.ts'
import { cycleOn, serve } from './cluster-server.ts'

await reportToParent(async (wish: ThreeWish): Promise<CycleFigure[]> => {
  const servers = (await Promise.all([freePort(), freePort(), freePort()])).map((port) => `127.0.0.1:${port}`)
  const members = await Promise.all(
    servers.map((address, at) =>
      serve(join(wish.folder, `m${at}`), ['--name', `m${at}`, '--listen', address, '--members', servers.join()]),
    ),
  )
  const serverCpuMs = (): Promise<number> => total(members.map(async (member) => (await member.read()).cpuMs))
  const all: Contender[] = [
    { product: THREE.alonce, cycle: cycleOn(raftStore({ servers })), serverCpuMs },
    { product: THREE.redlock, ...redlockOn(wish.redis) },
  ]
  if (wish.etcd.length > 0) all.push({ product: THREE.etcd, ...(await etcdOn(wish.etcd)) })
  const figures = await measureCycles(all, [64, 256], wish)
  await Promise.all(members.map((member) => member.kill()))
  return figures
})
