import dns from 'node:dns'
import type { LookupFunction } from 'node:net'

/** Who waits for each look-up that is under way. */
const lookups = new Map<string, Parameters<LookupFunction>[2][]>()

/**
 * One look-up for each name at a time. Node runs two at once, and can't cancel any: those for a lost server whose name gets no answer
 * would pile up in front of all others.
 */
export const lookup: LookupFunction = (host, options, answer) => {
  const question = JSON.stringify([host, options])
  const waiting = lookups.get(question)
  if (waiting) return void waiting.push(answer)
  const all = [answer]
  lookups.set(question, all)
  dns.lookup(host, options, (...found) => {
    lookups.delete(question)
    for (const one of all) one(...found)
  })
}
