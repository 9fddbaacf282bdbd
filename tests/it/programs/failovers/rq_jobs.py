"""RQ: with the argument `work` its worker, else a producer."""

import logging
import sys

from common import NAME, Errors, connect, produce
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, Worker

if sys.argv[1:] == ["work"]:
    # A worker that is not waiting for a job ends when it cannot connect, with any server. Error replies are not retried.
    queue = Queue(NAME, connection=connect(retry=Retry(ConstantBackoff(0.2), -1)))
    logging.getLogger("rq").addHandler(Errors(logging.WARNING))
    Worker([queue], connection=queue.connection).work(logging_level="WARNING")
else:
    queue = Queue(NAME, connection=connect())
    produce(lambda number: queue.enqueue("common.report", "done", number), lambda: len(queue))
