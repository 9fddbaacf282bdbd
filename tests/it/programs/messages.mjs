// Messages between the processes of a web application.

import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { ioredis, listen, load, run, waitFor } from './harness.mjs'

// One server of socket.io finds the client of another one and reaches it.
async function broadcast (adapter) {
  const { Server } = await load('socket.io')
  const { io } = await load('socket.io-client')
  const start = async () => {
    const http = createServer()
    const server = new Server(http, { adapter: await adapter() })
    server.on('connection', socket => socket.join('room'))
    return [server, `http://127.0.0.1:${await listen(http)}`]
  }
  const [[one], [two, address]] = [await start(), await start()]
  const client = io(address)
  let heard
  client.on('news', news => { heard = news })
  // An adapter misses what is sent before it listens, and does not tell when that is.
  await waitFor(() => one.to('room').emit('news', 'hello') && heard)
  assert.equal(heard, 'hello')
  await waitFor(async () => (await one.in('room').fetchSockets()).length === 1)
  return two
}

await run({
  async 'socket.io' () {
    const { createAdapter } = await load('@socket.io/redis-adapter')
    const server = await broadcast(async () => createAdapter(await ioredis(), await ioredis(), { key: 'channels' }))
    assert.equal(await server.of('/').adapter.serverCount(), 2)
  },

  async 'socket.io-streams' () {
    const { createAdapter } = await load('@socket.io/redis-streams-adapter')
    await broadcast(async () => createAdapter(await ioredis()))
  }
})
