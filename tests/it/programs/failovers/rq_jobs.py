"""RQ: with the argument `work` its worker, else a producer."""

import logging
import socket
import sys

import redis
from common import NAME, USES_SENTINELS, Errors, connect, produce
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import SentinelManagedConnection
from rq import Queue, Worker


class Rediscovering(SentinelManagedConnection):
    """Asks the Sentinels before each attempt to connect. redis-py retries a command at the former master, even a dead one."""

    def _connect(self) -> socket.socket:
        self.host, self.port = self.connection_pool.get_master_address()
        return super()._connect()


if sys.argv[1:] == ["work"]:
    # A worker ends at any error reply, so a write in doubt is retried like one whose connection has closed.
    redis.connection.DefaultParser.EXCEPTION_CLASSES["TIMEOUT"] = redis.ConnectionError
    # A worker that is not waiting for a job ends when it cannot connect, with any server.
    settings = {"connection_class": Rediscovering} if USES_SENTINELS else {}
    queue = Queue(NAME, connection=connect(retry=Retry(ConstantBackoff(0.2), -1), **settings))
    logging.getLogger("rq").addHandler(Errors(logging.WARNING))
    Worker([queue], connection=queue.connection).work(logging_level="WARNING")
else:
    queue = Queue(NAME, connection=connect())
    produce(lambda number: queue.enqueue("common.report", "done", number), lambda: len(queue))
