// BullMQ: flows of a parent and two children, each added in one transaction, and a worker.

import { waitFor } from '../harness.mjs'
import { NAME, ioredisOptions, load, produce, report, reportError } from './common.mjs'

const { FlowProducer, Queue, Worker } = await load('bullmq')
const options = { connection: ioredisOptions }
// A job whose worker has lost its connection returns after seconds, in place of a minute.
const stalls = { lockDuration: 4000, stalledInterval: 1000, maxStalledCount: 100 }

new Worker(NAME, async job => {
  if (job.name === 'child') return true
  const children = Object.keys(await job.getChildrenValues()).length
  if (children === 2) report('done', job.data.number)
  else report('fault', `flow ${job.data.number} has ${children} of 2 children`)
}, { ...options, ...stalls }).on('error', reportError).on('failed', (_, error) => reportError(error))

const [flows, queue] = [new FlowProducer(options), new Queue(NAME, options)].map(client => client.on('error', reportError))
await produce(async number => {
  // A busy machine would never clear a backlog.
  await waitFor(async () => await queue.getWaitingCount() < 6)
  const job = (name, id) => ({ name, queueName: NAME, data: { number }, opts: { jobId: `${id}-${number}`, attempts: 100 } })
  return flows.add({ ...job('parent', 'parent'), children: [job('child', 'left'), job('child', 'right')] })
})
