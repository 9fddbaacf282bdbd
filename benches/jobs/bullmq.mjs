// Prints how many empty jobs a second one BullMQ worker finishes. benches/jobs/run gives the settings.

import { createRequire } from 'node:module'

const { Queue, Worker } = createRequire(`${process.env.RINGRAFT_NODE_PACKAGES}/`)('bullmq')
const [JOBS, CONCURRENCY] = [8000, Number(process.env.CONCURRENCY ?? 50)]
const connection = { url: process.env.REDIS_URL }

const queue = new Queue(process.env.QUEUE, { connection })
await queue.addBulk(Array.from({ length: JOBS }, () => ({ name: 'empty', data: {}, opts: { removeOnComplete: true } })))
let done = 0, began
new Worker(queue.name, async () => {}, { connection, concurrency: CONCURRENCY }).on('completed', async () => {
  began ??= performance.now()
  if (++done < JOBS) return
  console.log(Math.round(1000 * (JOBS - 1) / (performance.now() - began)))
  await queue.obliterate({ force: true })
  process.exit(0)
})
