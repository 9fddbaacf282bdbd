// What the programs for Node.js share: their settings and their reports. tests/it/failovers/programs.rs describes both.

import { setTimeout } from 'node:timers/promises'

export { listen, load } from '../harness.mjs'
export const { NAME } = process.env
export const database = Number(process.env.DATABASE)
export const usesSentinels = process.env.WAY === 'sentinel'
export const usesCluster = process.env.WAY === 'cluster'
export const addresses = process.env.ADDRESSES.split(',').map(address => {
  const [host, port] = address.split(':')
  return { host, port: Number(port) }
})
export const ioredisOptions = { db: database, ...(usesSentinels ? { name: 'mymaster', sentinels: addresses } : addresses[0]) }
export const PUSH = "return redis.call('rpush', KEYS[1], ARGV[1])"

export const report = (kind, what) => console.log('@', String(Date.now()), kind, String(what).replace(/\s+/g, ' '))
export const reportError = error => report('error', error)

// Sends one number after the other, for ever.
export async function produce (send) {
  for (let number = 1; ; number++) {
    await send(number).then(() => report('acked', number), reportError)
    await setTimeout(Number(process.env.PAUSE_MS))
  }
}
