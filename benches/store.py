#!/usr/bin/env python3
"""The store with eight times as much data as memory. Every write is synced.

    benches/store.py RINGRAFT [text] [noise] [large] [expiry] [replace]

text, noise  events in JSON, or random bytes, of 1 KB: load, read, overwrite a third, kill
large        the same with random values of 1 MB
expiry       a quarter of that data expires at once
replace      one of three nodes loses its disk while the others take writes

GIB (2) is the size of the data. With KVROCKS, the path of that program, the first three parts run it too.
It needs root, the memory controller of control groups of version 1, and redis-benchmark.
"""

import contextlib
import itertools
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from balance import cpu_seconds
from groups import TARGET, output
from growth import wait

DATA_BYTES = int(float(os.environ.get("GIB", "2")) * 2**30)
MEMORY_MIB = max(256, DATA_BYTES >> 23)
BATCH_BYTES = 400_000
OVERWRITE_BYTES_PER_SECOND = 20 << 20


def values_of(part: str) -> list[bytes]:
    """The values that a part draws from."""
    draw = random.Random(0)
    if part in ("noise", "large"):
        size = 1_000_000 if part == "large" else 1000
        return [draw.randbytes(size) for _ in range(20_000_000 // size)]

    def event() -> dict[str, object]:
        path = f"/api/{draw.choice(['users', 'carts', 'search', 'images'])}/{draw.randrange(10**6)}"
        return {"time": 17 * 10**11 + draw.randrange(10**9), "trace": draw.randbytes(8).hex(), "path": path, "status": draw.choice([200, 200, 404])}

    return [json.dumps([event() for _ in range(12)]).encode()[:1000] for _ in range(20_000)]


def command(*words: bytes) -> bytes:
    return b"".join([b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)])


def ask(port: int, line: bytes) -> bytes:
    """The start of the reply, or nothing if the port does not answer."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as link:
        link.sendall(line + b"\r\n")
        return link.recv(100)
    return b""


def longest_get(port: int) -> float:
    """Reads the key `hot` until its value is 0, and returns the longest wait in milliseconds."""
    longest, reply = 0.0, b""
    with socket.create_connection(("127.0.0.1", port)) as link:
        while reply != b"$1\r\n0\r\n":
            time.sleep(0.005)
            sent = time.monotonic()
            link.sendall(b"GET hot\r\n")
            reply = link.recv(100)
            longest = max(longest, time.monotonic() - sent)
            assert reply.startswith(b"$1"), reply
    return 1000 * longest


class Node:
    """A server in a control group of its own, which ends with `stack`. Its peers' port is 100 above its clients'."""

    def __init__(self, stack: contextlib.ExitStack, name: str, ports: list[int], number: int = 1) -> None:
        self.stack, self.name, self.port = stack, name, ports[number - 1]
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET)), "data")
        own = next(line.split(":")[2] for line in Path("/proc/self/cgroup").read_text().split() if ":memory:" in line)
        self.group = Path(f"/sys/fs/cgroup/memory{own}/ringraft-bench-{self.port}")
        self.group.mkdir()
        stack.callback(self.group.rmdir)
        (self.group / "memory.limit_in_bytes").write_text(f"{MEMORY_MIB}M")
        if name == "Kvrocks":
            sizes = f"block_cache_size {MEMORY_MIB // 6},write_buffer_size {min(64, MEMORY_MIB // 16)},max_write_buffer_number 3"
            others = "write_options.sync yes,compression lz4,compression_start_level 0,wal_ttl_seconds 0,wal_size_limit_mb 0"
            flags = [word for pair in f"{sizes},{others}".split(",") for word in f"--rocksdb.{pair}".split()]
            self.words = [os.environ["KVROCKS"], "--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(self.folder), *flags]
        else:
            members = ",".join(f"{node}=127.0.0.1:{port + 100}" for node, port in enumerate(ports, 1))
            self.words = [sys.argv[1], "serve", "--node", str(number), "--data", str(self.folder), "--cluster", members]
            self.words += ["--client", f"127.0.0.1:{self.port}", "--log", os.environ.get("RINGRAFT_LOG", "error")]
        self.start()

    def start(self) -> None:
        joined = ["sh", "-c", f'echo 0 > {self.group}/cgroup.procs && exec "$0" "$@"', *self.words]
        self.process = self.stack.enter_context(subprocess.Popen(joined, stdout=subprocess.DEVNULL))
        self.stack.callback(self.process.kill)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def await_answer(self) -> None:
        while not ask(self.port, b"GET key:000000000007").startswith(b"$"):
            assert self.process.poll() is None, f"{self.name} has ended"
            time.sleep(0.005)

    def io(self, name: str) -> int:
        words = Path(f"/proc/{self.process.pid}/io").read_text().split()
        return int(words[words.index(f"{name}_bytes:") + 1])

    def cpu(self) -> float:
        return cpu_seconds(Path(f"/proc/{self.process.pid}"))

    def disk_bytes(self, pattern: str = "*") -> int:
        while True:
            with contextlib.suppress(FileNotFoundError):
                return sum(512 * file.stat().st_blocks for file in self.folder.rglob(pattern))

    def await_rest(self) -> None:
        """Waits for four seconds in which it writes next to nothing."""
        before = -(2**20)
        while (written := self.io("write")) >= before + 2**20:
            before = written
            time.sleep(4)

    def say(self, text: str) -> None:
        print(f"  {self.name}: {text}", flush=True)

    @contextlib.contextmanager
    def beside_reader(self, what: str) -> Iterator[None]:
        ask(self.port, b"SET hot 1")
        with ProcessPoolExecutor(1) as other:
            longest = other.submit(longest_get, self.port)
            try:
                yield
            finally:
                ask(self.port, b"SET hot 0")
            self.say(f"{what}: the longest GET of a hot key takes {longest.result():.0f} ms")

    def write(self, what: str, numbers: Iterable[int], values: list[bytes], pace: float = float("inf"), until: bytes = b"") -> None:
        """Sets keys at `pace` bytes a second, with the deadline `until` if there is one. The costs include the compactions that follow."""
        written, cpu, began, sent_bytes, longest, numbers = self.io("write"), self.cpu(), time.monotonic(), 0, 0.0, iter(numbers)
        with self.beside_reader(what), socket.create_connection(("127.0.0.1", self.port)) as link:
            replies = link.makefile("rb")
            while some := list(itertools.islice(numbers, max(1, BATCH_BYTES // len(values[0])))):
                pairs = [(b"key:%012d" % number, values[number % len(values)]) for number in some]
                commands = [command(b"SET", *pair, b"PXAT", until) for pair in pairs] if until else [command(b"MSET", *itertools.chain(*pairs))]
                sent = time.monotonic()
                link.sendall(b"".join(commands))
                answered = {replies.readline() for _ in commands}
                assert answered == {b"+OK\r\n"}, answered
                longest, sent_bytes = max(longest, time.monotonic() - sent), sent_bytes + len(some) * len(values[0])
                time.sleep(max(0, began + sent_bytes / pace - time.monotonic()))
        self.say(f"{what}: {sent_bytes / 2**20 / (time.monotonic() - began):.1f} MiB a second; the longest write takes {1000 * longest:.0f} ms")
        self.await_rest()
        costs = f"{(self.io('write') - written) / sent_bytes:.2f} bytes written per byte, {(self.cpu() - cpu) * 2**30 / sent_bytes:.0f} s of CPU per GiB"
        self.say(f"{what}: {costs}; then {self.disk_bytes() / DATA_BYTES:.2f} bytes on disk per byte")


def started(stack: contextlib.ExitStack, name: str, count: int = 1) -> list[Node]:
    ports = random.sample(range(10_000, 20_000, 200), count)
    nodes = [Node(stack, name, ports, number + 1) for number in range(count)]
    for node in nodes:
        node.await_answer()
    return nodes


def shuffled(count: int) -> Iterator[int]:
    return (number * (2**31 - 1) % count for number in range(count))


def compare(values: list[bytes], keys: int) -> None:
    for name in ["ringraft", "Kvrocks"][: 1 + ("KVROCKS" in os.environ)]:
        with contextlib.ExitStack() as stack:
            [node] = started(stack, name)
            node.write("load", shuffled(keys), values)
            requests, began, cpu = min(keys, 50_000), time.monotonic(), node.cpu()
            output("redis-benchmark", "-p", node.port, "-r", keys, "-n", requests, "get", "key:__rand_int__")
            node.say(f"{requests / (time.monotonic() - began):,.0f} random GETs a second, with {1e6 * (node.cpu() - cpu) / requests:.0f} µs of CPU each")
            node.write("overwrite", random.Random(1).choices(range(keys), k=keys // 3), values, OVERWRITE_BYTES_PER_SECOND)
            node.kill()
            began = time.monotonic()
            node.start()
            node.await_answer()
            node.say(f"the first GET after a kill comes after {1000 * (time.monotonic() - began):.0f} ms")


def expiry(values: list[bytes], keys: int) -> None:
    with contextlib.ExitStack() as stack:
        [node], until = started(stack, "ringraft"), time.time() + 10 + DATA_BYTES / 4 / OVERWRITE_BYTES_PER_SECOND
        node.write("load", shuffled(keys // 4), values, until=b"%d" % (1000 * until))
        assert time.time() < until, "the keys have expired during their load"
        time.sleep(until - time.time())
        read, held = node.io("read"), node.disk_bytes("*.run")
        with node.beside_reader("expiry"):
            seconds = wait("the files to shrink", lambda: node.disk_bytes("*.run") < held / 20)
        node.say(f"the room is back after {seconds:.0f} s, with {(node.io('read') - read) * 4 / DATA_BYTES:.2f} bytes read per byte")


def replace(values: list[bytes], keys: int) -> None:
    with contextlib.ExitStack() as stack:
        first, _, third = started(stack, "ringraft", 3)
        first.write("load", shuffled(keys), values)
        third.process.terminate()
        third.process.wait()
        shutil.rmtree(third.folder)
        options = ["--wait", "1h", "--target", f"127.0.0.1:{first.port}"]
        output(sys.argv[1], "member", "remove", "3", "--force", *options)
        third.start()
        began, words = time.monotonic(), [sys.argv[1], "member", "add", f"3=127.0.0.1:{third.port + 100}", *options]
        check = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
        stack.callback(check.kill)

        def until_back() -> Iterator[int]:
            while check.poll() is None:
                yield from random.choices(range(keys), k=100)
            assert check.returncode == 0
            third.say(f"the new node has its {third.disk_bytes('*.run') >> 20} MiB after {time.monotonic() - began:.0f} s")

        # The three nodes share one machine.
        first.write("replace", until_back(), values, OVERWRITE_BYTES_PER_SECOND / 4)


def main() -> None:
    parts = {"text": compare, "noise": compare, "large": compare, "expiry": expiry, "replace": replace}
    if len(sys.argv) < 2 or not parts.keys() >= set(sys.argv[2:]):
        sys.exit(__doc__)
    for part in sys.argv[2:] or parts:
        print(f"{part}, with {MEMORY_MIB} MiB of memory:", flush=True)
        values = values_of(part)
        parts[part](values, DATA_BYTES // len(values[0]))


if __name__ == "__main__":
    main()
