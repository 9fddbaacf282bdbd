"""Celery: with the argument `work` its worker, else a producer."""

import contextlib
import logging
import sys

from celery import Celery
from common import ADDRESSES, DATABASE, NAME, USES_SENTINELS, Errors, connect, produce, report
from kombu import Connection

scheme = "sentinel" if USES_SENTINELS else "redis"
app = Celery(broker=";".join(f"{scheme}://{host}:{port}/{DATABASE}" for host, port in ADDRESSES))
app.conf.task_default_queue = NAME
app.conf.worker_hijack_root_logger = False
# A write that is in doubt when the quorum is lost gets -TIMEOUT. Without this setting any error reply ends the worker.
app.conf.broker_channel_error_retry = True
if USES_SENTINELS:
    app.conf.broker_transport_options = {"master_name": "mymaster", "sentinel_kwargs": {"socket_timeout": 1, "retry": None}}


@app.task(name="job")
def job(number: int) -> None:
    report("done", number)


def close_quietly(connection: Connection) -> None:
    """Celery 5.7.0 closes a lost connection twice. If it holds a job then, it ends with this error, with any server."""
    with contextlib.suppress(AttributeError):
        connection.release()


if sys.argv[1:] == ["work"]:
    Connection.close = close_quietly
    logging.getLogger("celery").addHandler(Errors(logging.WARNING))
    app.worker_main(["--quiet", "worker", "--concurrency=1", "--without-mingle", f"--hostname={NAME}"])
else:
    client = connect()
    produce(job.delay, lambda: client.llen(NAME))
