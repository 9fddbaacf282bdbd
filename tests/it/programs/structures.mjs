// Programs that use Redis's types and commands themselves.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { folder, ioredis, load, port, run, url, waitFor } from './harness.mjs'

await run({
  async 'node-redis' () {
    const { createClient } = await load('redis')
    const client = await createClient({ url: `${url}/1` }).connect()
    await client.mSet({ a: '1', b: '2' })
    assert.deepEqual(await client.multi().set('c', '3', { EX: 1000 }).incr('a').get('b').exec(), ['OK', 2, '2'])
    await client.zAdd('board', [{ value: 'alice', score: 1.5 }])
    assert.deepEqual(await client.zRangeWithScores('board', 0, -1), [{ value: 'alice', score: 1.5 }])
  },

  async 'node-redis-cache' () {
    const { createClient } = await load('redis')
    const reader = await createClient({ url, RESP: 3, clientSideCache: { ttl: 0 } }).connect()
    const writer = await ioredis()
    for (const value of ['1', '2', '3']) {
      await writer.set('tracked', value)
      await waitFor(async () => await reader.get('tracked') === value)
    }
    await waitFor(async () => await reader.get('tracked') && reader.clientSideCache.stats().hitCount > 0)
  },

  async ioredis () {
    const client = await ioredis()
    assert.deepEqual(await client.pipeline().set('n', 1).incr('n').exec(), [[null, 'OK'], [null, 2]])
    assert.equal(await client.get('n'), '2')
    assert.deepEqual(await client.multi().hset('h', { a: 1 }).hgetall('h').exec(), [[null, 1], [null, { a: '1' }]])
  },

  async 'redis-commander' () {
    const client = await ioredis()
    await client.pipeline().set('shown:string', 'tea').hset('shown:hash', 'f', 'tea').rpush('shown:list', 'tea')
      .sadd('shown:set', 'tea').zadd('shown:zset', 1, 'tea').xadd('shown:stream', '*', 'f', 'tea').exec()
    const free = process.env.FREE_PORT
    const flags = ['--redis-host=127.0.0.1', `--redis-port=${port}`, '--address=127.0.0.1', `--port=${free}`, '--noload', '--nosave']
    const program = `${folder}/node_modules/redis-commander/bin/redis-commander.js`
    const child = spawn(process.execPath, [program, ...flags], { stdio: ['ignore', 'ignore', 'inherit'] })
    process.on('exit', () => child.kill('SIGKILL'))
    const get = async path => (await fetch(`http://127.0.0.1:${free}/${path}`)).json()
    const { conId } = await waitFor(() => get('connections').then(reply => reply.connections[0], () => false))
    assert.equal((await get(`apiv2/keystree/${conId}/shown:`)).data.length, 6)
    for (const type of ['string', 'hash', 'list', 'set', 'zset', 'stream']) {
      const shown = await get(`apiv2/key/${conId}/shown:${type}`)
      assert.equal(shown.type, type)
      assert.match(JSON.stringify(shown), /"tea"/)
    }
  }
})
