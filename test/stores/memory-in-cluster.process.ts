import cluster from 'node:cluster'
import { memoryStore } from '../../lib/stores/memory.ts'

if (cluster.isPrimary) cluster.fork()
else {
  memoryStore()
  process.disconnect?.()
}
