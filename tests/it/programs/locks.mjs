// Locks and rate limits.

import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { ioredis, listen, load, loadDefault, run } from './harness.mjs'

await run({
  async 'rate-limiter-flexible' () {
    const { RateLimiterRedis } = await load('rate-limiter-flexible')
    const limiter = new RateLimiterRedis({ storeClient: await ioredis(), points: 3, duration: 60 })
    assert.equal((await limiter.consume('somebody', 2)).remainingPoints, 1)
    await limiter.consume('somebody')
    await assert.rejects(limiter.consume('somebody'), refused => refused.msBeforeNext > 0)
    assert.equal((await limiter.consume('another')).remainingPoints, 2)
  },

  async redlock () {
    const Redlock = await loadDefault('redlock')
    const locks = new Redlock([await ioredis()], { retryCount: 0 })
    let lock = await locks.acquire(['job'], 30000)
    await assert.rejects(locks.acquire(['job'], 30000))
    lock = await lock.extend(20000)
    await lock.release()
    await (await locks.acquire(['job', 'other'], 30000)).release()
  },

  async 'express-rate-limit' () {
    const express = await loadDefault('express')
    const { rateLimit } = await load('express-rate-limit')
    const { RedisStore } = await load('rate-limit-redis')
    const client = await ioredis()
    const store = new RedisStore({ sendCommand: (...words) => client.call(...words) })
    const app = express().use(rateLimit({ store, limit: 2, windowMs: 3600000 }))
    app.get('/', (request, response) => response.send('fine'))
    const page = `http://127.0.0.1:${await listen(createServer(app))}/`
    for (const status of [200, 200, 429]) assert.equal((await fetch(page)).status, status)
  }
})
