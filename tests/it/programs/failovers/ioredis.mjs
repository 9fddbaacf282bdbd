// ioredis: a write, then a transaction with a script, whose text it sends once on each connection.

import { NAME, PUSH, addresses, ioredisOptions, load, produce, report, reportError, usesCluster } from './common.mjs'

const { Cluster, Redis } = await load('ioredis')
const client = (usesCluster ? new Cluster(addresses) : new Redis(ioredisOptions)).on('error', reportError)
client.defineCommand('push', { numberOfKeys: 1, lua: PUSH })

await produce(async number => {
  await client.rpush(`{${NAME}}:plain`, number)
  const replies = await client.multi().rpush(`{${NAME}}:first`, number).push(`{${NAME}}:second`, number).exec()
  for (const [error] of replies) if (error) throw error
  report('done', number)
})
