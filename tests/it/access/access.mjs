// node-redis and ioredis log in, with and without TLS. Run by mod.rs: the folder of their packages, a port, the file of an authority, a password.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { pathToFileURL } from 'node:url'

const [folder, port, caFile, password] = process.argv.slice(2)
const ca = readFileSync(caFile)
const { resolve } = createRequire(`${folder}/`)
const load = async name => import(pathToFileURL(resolve(name)))
const value = 'x'.repeat(100000)

const { createClient } = await load('redis')
for (const socket of [{ port }, { port, tls: true, ca }]) {
  const client = await createClient({ socket, password }).connect()
  await client.set('node:key', value)
  assert.equal(await client.get('node:key'), value)
  await client.close()
  const once = { ...socket, reconnectStrategy: false }
  await assert.rejects(createClient({ socket: once, password: 'wrong' }).on('error', () => {}).connect(), /WRONGPASS/)
}

const { Redis } = await load('ioredis')
for (const tls of [undefined, { ca }]) {
  const client = new Redis({ port, password, tls })
  await client.set('io:key', value)
  assert.equal(await client.get('io:key'), value)
  client.disconnect()
}
console.log('all good')
