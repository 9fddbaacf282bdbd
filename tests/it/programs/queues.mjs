// Task queues: a task goes through the server to the package's own worker, and its result comes back.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { load, loadDefault, port, run, url } from './harness.mjs'

await run({
  async bullmq () {
    const { FlowProducer, Queue, QueueEvents, Worker } = await load('bullmq')
    const options = { connection: { host: '127.0.0.1', port: Number(port) } }
    const queue = new Queue('sums', options)
    const events = new QueueEvents('sums', { ...options, lastEventId: '0' })
    const worker = new Worker('sums', async job => {
      if (job.name === 'retried' && job.attemptsMade === 0) throw new Error('once more')
      return Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value, job.data.n)
    }, { ...options, concurrency: 2 })
    const part = n => ({ name: 'part', queueName: 'sums', data: { n } })
    const jobs = [
      await queue.add('plain', { n: 1 }),
      await queue.add('delayed', { n: 2 }, { delay: 100, priority: 3 }),
      await queue.add('retried', { n: 3 }, { attempts: 2 }),
      (await new FlowProducer(options).add({ ...part(4), children: [part(5), part(6)] })).job
    ]
    assert.deepEqual(await Promise.all(jobs.map(job => job.waitUntilFinished(events))), [1, 2, 3, 15])
    assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 6, failed: 0 })
    await worker.close()
    await queue.obliterate()
    assert.equal(await queue.getCompletedCount(), 0)
  },

  async 'bee-queue' () {
    const Queue = await loadDefault('bee-queue')
    const queue = await new Queue('doubles', { redis: { url } }).ready()
    queue.process(async job => 2 * job.data.n)
    const done = once(queue, 'job succeeded')
    const job = await queue.createJob({ n: 4 }).save()
    assert.deepEqual(await done, [job.id, 8])
    assert.equal((await queue.checkHealth()).succeeded, 1)
  }
})
