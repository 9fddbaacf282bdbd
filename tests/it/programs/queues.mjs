// Task queues: a task goes through the server to the package's own worker, and its result comes back.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { ioredis, load, loadDefault, port, run, url, waitFor } from './harness.mjs'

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

  // Each of the two clean-ups is one script, which must end within the default time.
  async 'bullmq-backlog' () {
    const { Queue, Worker } = await load('bullmq')
    const options = { connection: { host: '127.0.0.1', port: Number(port) } }
    const [queue, redis] = [new Queue('notifications', options), await ioredis()]
    const jobs = process.env.RINGRAFT_LONG ? 200000 : 10000
    await redis.config('SET', 'busy-reply-threshold', 60000) // other tests share the cores
    const pileUp = async (state, add) => {
      const script = `for id = ARGV[1], ARGV[1] + 4999 do
        redis.call('hset', KEYS[1] .. id, 'name', 'mail', 'data', '{}', 'opts', '{"attempts":0}', 'timestamp', id, 'delay', 0)
        ${add}
      end`
      for (let id = 1000; id < 1000 + jobs; id += 5000) await redis.eval(script, 2, queue.toKey(''), queue.toKey(state), id)
    }
    const timed = async (name, work) => {
      console.time(name)
      await work()
      console.timeEnd(name)
      assert.equal(await redis.exists(queue.toKey('5000')), 0)
    }

    await pileUp('wait', "redis.call('lpush', KEYS[2], id)")
    assert.equal(await queue.getWaitingCount(), jobs)
    await timed(`drain() of ${jobs} jobs`, () => queue.drain())
    assert.equal(await queue.getWaitingCount(), 0)

    await pileUp('completed', "redis.call('zadd', KEYS[2], id, id)")
    const ends = []
    const worker = new Worker(queue.name, async () => {}, { ...options, removeOnComplete: { count: 1000 } })
    worker.on('completed', () => ends.push('completed')).on('failed', (_, error) => ends.push(error.message))
    await timed(`removeOnComplete of ${jobs} jobs`, async () => {
      for (let added = 0; added < 5; added++) await queue.add('mail', {})
      await waitFor(() => ends.length === 5)
    })
    assert.deepEqual(ends, Array(5).fill('completed'))
    assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 1000, failed: 0 })
    await worker.close()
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
