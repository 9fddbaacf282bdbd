// node-redis: a write, then a transaction with a script.

import { NAME, PUSH, addresses, database, load, produce, report, reportError, usesCluster, usesSentinels } from './common.mjs'

const { createClient, createCluster, createSentinel } = await load('redis')
const client = usesSentinels
  ? createSentinel({ name: 'mymaster', sentinelRootNodes: addresses, nodeClientOptions: { database } })
  : usesCluster
    ? createCluster({ rootNodes: addresses.map(socket => ({ socket })) })
    : createClient({ socket: addresses[0], database })
await client.on('error', reportError).connect()

await produce(async number => {
  const text = String(number)
  await client.rPush(`{${NAME}}:plain`, text)
  await client.multi().rPush(`{${NAME}}:first`, text).eval(PUSH, { keys: [`{${NAME}}:second`], arguments: [text] }).exec()
  report('done', number)
})
