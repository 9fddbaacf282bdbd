// socket.io: one server broadcasts, and a browser's client at another server hears it.

import { createServer } from 'node:http'
import { NAME, ioredisOptions, listen, load, produce, report, reportError } from './common.mjs'

const { Redis } = await load('ioredis')
const { Server } = await load('socket.io')
const { io } = await load('socket.io-client')
const { createAdapter } = await load('@socket.io/redis-adapter')

async function start () {
  // The adapter does not catch the errors of its commands, so they must wait for a connection without a limit.
  const connect = () => new Redis({ ...ioredisOptions, maxRetriesPerRequest: null }).on('error', reportError)
  const [publisher, subscriber, http] = [connect(), connect(), createServer()]
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber, { key: NAME }) })
  return { server, publisher, subscriber, port: await listen(http) }
}

const [sending, hearing] = [await start(), await start()]
// The report takes the way of the messages, so that it stands in their order.
hearing.subscriber.on('close', () => hearing.server.local.emit('closed'))
io(`http://127.0.0.1:${hearing.port}`, { transports: ['websocket'] })
  .on('news', number => report('done', number))
  .on('closed', () => report('closed', ''))

await produce(async number => {
  sending.server.emit('news', number)
  await sending.publisher.ping() // its reply follows that of PUBLISH
})
