"""Stands in for the clients of Java, .NET and Go. Its argument names the way in which it uses the Sentinels.

follow   Jedis: asks a Sentinel when it subscribes there, and then only follows +switch-master.
refresh  Lettuce's MasterReplica: subscribes to the pattern *, and asks again only after an event.
poll     Redisson and go-redis: asks a random Sentinel regularly, and takes another answer for a failover.
roles    StackExchange.Redis: demands Sentinel ports, reads a node's role only when it connects, and writes to the only master.

A failed write never makes it ask the Sentinels. redis-py serves only for single connections.
"""

import contextlib
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Self

import redis
from common import ADDRESSES, NAME, describe, produce, report

Address = tuple[str, int]
SERVICE = "mymaster"
PAUSE_SECONDS = 0.2


class Link(redis.Connection):
    """A connection that does not retry. `with` closes it."""

    def __init__(self, address: Address, timeout: float | None = 5) -> None:
        # At a client port, the pattern * also matches the binary messages of other programs.
        decoding = {"decode_responses": True, "encoding_errors": "replace"}
        super().__init__(*address, protocol=2, **decoding, socket_connect_timeout=1, socket_timeout=timeout)
        self.address = address

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.disconnect()

    def call(self, *words: object) -> Any:
        self.send_command(*words)
        return self.read_response()

    def messages(self, *subscription: str) -> Iterator[list[str]]:
        """Subscribes, and yields the channel and the text of each message."""
        self.call(*subscription)
        while True:
            yield self.read_response()[-2:]


class Writer:
    """Writes to the master that it was last told of."""

    def __init__(self) -> None:
        self.master: Address | None = None
        self.link: Link | None = None
        self.has_master = threading.Event()
        self.lock = threading.Lock()

    def switch(self, host: str, port: str | int) -> None:
        with self.lock:
            if self.master not in (None, (host, int(port))):
                report("switched", f"{host}:{port}")
            self.master = (host, int(port))
        self.has_master.set()

    def write(self, number: int) -> None:
        # Only a write that succeeds puts the connection back, because a failed one may leave a transaction open.
        link, self.link = self.link, None
        if link is None or link.address != self.master:
            link = Link(self.master)
        link.call("RPUSH", f"{{{NAME}}}:plain", number)
        link.call("MULTI")
        link.call("RPUSH", f"{{{NAME}}}:first", number)
        link.call("RPUSH", f"{{{NAME}}}:second", number)
        link.call("EXEC")
        self.link = link
        report("done", number)


writer = Writer()


def keep_running(task: Callable[[], None]) -> None:
    """Runs a task in a thread, and again after it ends or loses its connection."""

    def repeat() -> None:
        try:
            while True:
                with contextlib.suppress(redis.RedisError):
                    task()
                time.sleep(PAUSE_SECONDS)
        except Exception as error:  # noqa: BLE001
            report("fault", describe(error))

    threading.Thread(target=repeat, daemon=True).start()


def ask_any(question: str) -> Any:
    """The answer of the first Sentinel that has one."""
    for address in ADDRESSES:
        with contextlib.suppress(redis.RedisError), Link(address) as sentinel:
            if (answer := sentinel.call("SENTINEL", question, SERVICE)) is not None:
                return answer
    raise redis.ConnectionError("no Sentinel answers")


def address_in(description: list[str]) -> Address:
    fields = dict(zip(description[::2], description[1::2], strict=True))
    return fields["ip"], int(fields["port"])


def take_master_from(sentinel: Link) -> None:
    if master := sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE):
        writer.switch(*master)


def follow() -> None:
    def listen(address: Address) -> None:
        with Link(address, timeout=None) as sentinel:
            take_master_from(sentinel)
            for _, text in sentinel.messages("SUBSCRIBE", "+switch-master"):
                name, _, _, host, port = text.split()
                if name == SERVICE:
                    writer.switch(host, port)

    for address in ADDRESSES:
        keep_running(partial(listen, address))


def refresh() -> None:
    is_due = threading.Event()

    def listen(address: Address) -> None:
        with Link(address, timeout=None) as sentinel:
            for channel, text in sentinel.messages("PSUBSCRIBE", "*"):
                if channel == "+switch-master" and text.split()[0] == SERVICE:
                    is_due.set()

    def ask() -> None:
        is_due.wait()
        # Lettuce gathers events for 5 s.
        time.sleep(1)
        is_due.clear()
        writer.switch(*address_in(ask_any("MASTER")))

    for address in ADDRESSES:
        keep_running(partial(listen, address))
    is_due.set()
    keep_running(ask)


def poll() -> None:
    def ask() -> None:
        with Link(random.choice(ADDRESSES), timeout=1) as sentinel:
            take_master_from(sentinel)

    keep_running(ask)


def roles() -> None:
    masters: set[Address] = set()

    def watch(address: Address) -> None:
        try:
            with Link(address) as node:
                if "role:master" in node.call("INFO", "replication"):
                    masters.add(address)
                while node.call("PING"):
                    if masters == {address}:
                        writer.switch(*address)
                    time.sleep(PAUSE_SECONDS)
        finally:
            masters.discard(address)

    for address in ADDRESSES:
        with Link(address) as sentinel:
            if "redis_mode:sentinel" not in sentinel.call("INFO", "server"):
                sys.exit(f"{address} is no Sentinel")
    host, port = ask_any("GET-MASTER-ADDR-BY-NAME")
    replicas = [address_in(replica) for replica in ask_any("REPLICAS")]
    for address, role in [((host, int(port)), "master"), *((replica, "slave") for replica in replicas)]:
        with Link(address) as node:
            if node.call("ROLE")[0] != role:
                sys.exit(f"{address} denies the role {role}")
        keep_running(partial(watch, address))


{"follow": follow, "refresh": refresh, "poll": poll, "roles": roles}[sys.argv[1]]()
writer.has_master.wait()
produce(writer.write)
