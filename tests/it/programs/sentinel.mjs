// ioredis and node-redis with Sentinel settings. Run with the folder of the packages, the password and the Sentinel ports.
// For each line of its input it writes through both clients, and prints the ports of their nodes.

import { createInterface } from 'node:readline'
import { load, waitFor } from './harness.mjs'

const [password, ports] = process.argv.slice(3)
const sentinels = ports.split(',').map(port => ({ host: '127.0.0.1', port: Number(port) }))
const [{ Redis }, { createSentinel }] = [await load('ioredis'), await load('redis')]
const clients = [
  new Redis({ sentinels, name: 'any-name', password, failoverDetector: true }),
  createSentinel({ sentinelRootNodes: sentinels, name: 'other-name', nodeClientOptions: { password } })
]
clients.forEach(client => client.on('error', () => {}))
await clients[1].connect()

// A write in doubt is no failure.
const write = client => waitFor(() => client.set('node', '1').catch(error => {
  if (!error.message.startsWith('TIMEOUT')) throw error
}))
for await (const _ of createInterface({ input: process.stdin })) {
  await Promise.all(clients.map(write))
  const infos = await Promise.all(clients.map(client => client.info('server')))
  console.log('at', ...infos.map(info => info.match(/tcp_port:(\d+)/)[1]))
}
process.exit(0)
