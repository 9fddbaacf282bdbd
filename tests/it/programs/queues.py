"""Task queues: a task goes through the server to the package's own worker, and its result comes back."""

import asyncio

import redis
from harness import PATIENCE, PORT, URL, run, wait_for


def celery():
    """As the broker and for results, and for results only."""
    from celery import Celery, chord
    from celery.contrib.testing.worker import start_worker

    for broker in (URL, "memory://"):
        app = Celery(broker=broker, backend=f"{URL}/1")
        app.conf.broker_transport_options = {"polling_interval": 1 if broker == URL else 0.05}

        @app.task(name="total", shared=False)
        def total(numbers):
            return sum(numbers)

        with start_worker(app, perform_ping_check=False, shutdown_timeout=PATIENCE):
            assert total.delay([2, 3]).get() == 5
            assert chord([total.s([n, n]) for n in range(3)], total.s())().get() == 6


def rq():
    from rq import Queue, Worker

    queue = Queue(connection=redis.from_url(URL))
    first = queue.enqueue("math.factorial", 5)
    second = queue.enqueue("math.sqrt", 9, depends_on=first)
    failing = queue.enqueue("math.sqrt", -1)
    Worker([queue], connection=queue.connection).work(burst=True, logging_level="CRITICAL")
    assert (first.return_value(), second.return_value()) == (120, 3)
    assert queue.failed_job_registry.get_job_ids() == [failing.id]


def huey():
    from huey import PriorityRedisHuey, RedisHuey

    for kind in (RedisHuey, PriorityRedisHuey):
        queue = kind(kind.__name__, url=URL)

        @queue.task()
        def double(number):
            return 2 * number

        consumer = queue.create_consumer(workers=2, periodic=False)
        consumer.start()
        assert double(4).get(blocking=True) == 8
        assert double.schedule((5,), delay=0.1).get(blocking=True) == 10
        consumer.stop(graceful=True)


def dramatiq():
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker
    from dramatiq.results import Results
    from dramatiq.results.backends import RedisBackend

    broker = RedisBroker(url=URL, middleware=[Results(backend=RedisBackend(url=URL))])
    dramatiq.set_broker(broker)

    @dramatiq.actor(store_results=True)
    def double(number):
        return 2 * number

    worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=100)
    worker.start()
    messages = [double.send(4), double.send_with_options(args=(5,), delay=100)]
    assert [message.get_result(block=True, timeout=1000 * PATIENCE) for message in messages] == [8, 10]
    broker.join("default")
    worker.stop()


async def arq():
    from arq import Worker, create_pool, func
    from arq.connections import RedisSettings

    async def double(context, number):
        return 2 * number

    pool = await create_pool(RedisSettings("127.0.0.1", PORT, conn_timeout=PATIENCE))
    job = await pool.enqueue_job("double", 4, _job_id="once")
    assert await pool.enqueue_job("double", 5, _job_id="once") is None
    await Worker([func(double, name="double")], redis_pool=pool, burst=True, poll_delay=0.05, handle_signals=False).main()
    assert await job.result() == 8
    await pool.aclose()


async def taskiq():
    from taskiq.api import run_receiver_task
    from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend, RedisStreamBroker

    for kind in (ListQueueBroker, RedisStreamBroker):
        broker = kind(URL, queue_name=kind.__name__).with_result_backend(RedisAsyncResultBackend(URL))

        @broker.task(task_name="double")
        async def double(number):
            return 2 * number

        await broker.startup()
        worker = asyncio.create_task(run_receiver_task(broker))
        task = await double.kiq(4)
        assert (await task.wait_result()).return_value == 8
        worker.cancel()


def apscheduler():
    """One scheduler stores a job, another one runs it."""
    from apscheduler.events import EVENT_JOB_EXECUTED
    from apscheduler.jobstores.redis import RedisJobStore
    from apscheduler.schedulers.background import BackgroundScheduler

    stores = (RedisJobStore(host="127.0.0.1", port=PORT) for _ in range(2))
    first, second = (BackgroundScheduler(jobstores={"default": store}, timezone="UTC") for store in stores)
    first.start(paused=True)
    first.add_job("statistics:mean", args=[[2, 4]], misfire_grace_time=None)
    results = []
    second.add_listener(lambda event: results.append(event.retval), EVENT_JOB_EXECUTED)
    second.start()
    assert wait_for(lambda: results) == [3]
    wait_for(lambda: not first.get_jobs())


run(globals())
