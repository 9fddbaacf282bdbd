"""What the Python programs share: their settings and their reports. tests/it/failovers/programs.rs describes both."""

import itertools
import logging
import os
import time
from collections.abc import Callable
from typing import Any

import redis

NAME = os.environ["NAME"]
DATABASE = int(os.environ["DATABASE"])
USES_SENTINELS = os.environ["WAY"] == "sentinel"
USES_CLUSTER = os.environ["WAY"] == "cluster"
ADDRESSES = [(host, int(port)) for host, port in (address.split(":") for address in os.environ["ADDRESSES"].split(","))]


def report(kind: str, what: object) -> None:
    os.write(1, f"@ {time.time_ns() // 1_000_000} {kind} {' '.join(str(what).split())}\n".encode())


def describe(error: BaseException | None) -> str:
    return f"{type(error).__name__}: {error}"


class Errors(logging.Handler):
    """Reports what a worker logs."""

    def emit(self, record: logging.LogRecord) -> None:
        report("error", describe(record.exc_info[1]) if record.exc_info else record.getMessage())


def connect(**settings: Any) -> redis.Redis:
    if USES_SENTINELS:
        sentinels = redis.Sentinel(ADDRESSES, sentinel_kwargs={"socket_timeout": 1, "retry": None})
        return sentinels.master_for("mymaster", db=DATABASE, **settings)
    return redis.Redis(*ADDRESSES[0], db=DATABASE, **settings)


def produce(send: Callable[[int], object], backlog: Callable[[], int] = lambda: 0) -> None:
    """Sends one number after the other, for ever. It waits for a worker with a backlog, which a busy machine would never clear."""
    for number in itertools.count(1):
        try:
            if backlog() < 3:
                send(number)
                report("acked", number)
        except Exception as error:
            report("error", describe(error))
        time.sleep(int(os.environ["PAUSE_MS"]) / 1000)
