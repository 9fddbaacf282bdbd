// Caches and sessions.

import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { listen, load, loadDefault, run, url, waitFor } from './harness.mjs'

await run({
  async keyv () {
    const Keyv = await loadDefault('keyv')
    const KeyvRedis = await loadDefault('@keyv/redis')
    const store = new Keyv({ store: new KeyvRedis(url), namespace: 'program' })
    await store.set('answer', { is: 42 }, 60000)
    assert.deepEqual(await store.get('answer'), { is: 42 })
    await store.set('short', 1, 20)
    await waitFor(async () => await store.get('short') === undefined)
    assert.equal(await store.delete('answer'), true)
    await store.set('last', 1)
    await store.clear()
    assert.equal(await store.get('last'), undefined)
  },

  async 'connect-redis' () {
    const express = await loadDefault('express')
    const session = await loadDefault('express-session')
    const { RedisStore } = await load('connect-redis')
    const { createClient } = await load('redis')
    const client = await createClient({ url }).connect()
    const app = express()
    app.use(session({ store: new RedisStore({ client }), secret: 'x', resave: false, saveUninitialized: false }))
    app.get('/', (request, response) => {
      request.session.visits = (request.session.visits ?? 0) + 1
      response.send(`${request.session.visits}`)
    })
    const page = `http://127.0.0.1:${await listen(createServer(app))}/`
    const first = await fetch(page)
    const cookie = first.headers.get('set-cookie').split(';')[0]
    assert.equal(await first.text(), '1')
    assert.equal(await (await fetch(page, { headers: { cookie } })).text(), '2')
    assert.equal(await (await fetch(page)).text(), '1')
  }
})
