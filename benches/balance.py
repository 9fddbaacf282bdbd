#!/usr/bin/env python3
"""What the balancer gains, and what a slot move costs.

    benches/balance.py RINGRAFT [cores] [move] [quiet] [jobs]

`cores` and `jobs` need root and the cpu controller of control groups of version 1. `jobs` needs the packages that `.ci/run tests` installs.
"""

import binascii
import contextlib
import json
import math
import os
import random
import selectors
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

sys.dont_write_bytecode = True
from groups import ROOT, ROUNDS, TARGET, output

CONTROLLER = Path("/sys/fs/cgroup/cpu")
# The share of a core that each shard is held to, and the period of that quota in microseconds.
SHARE, PERIOD = 0.25, 20_000
CONNECTIONS, PIPELINE, TAGS, SECONDS = 32, 16, 64, 8
# The keys of a move, of 139 bytes each with their names, and the requests a second beside it.
MOVED_KEYS, RATE = int(os.environ.get("KEYS", 7_700_000)), 10_000
# The keys that a client writes at a time.
ROUND_KEYS = 500


def cpu_seconds(task: Path) -> float:
    fields = (task / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def set_request(key: bytes, value: bytes) -> bytes:
    return b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, len(value), value)


def script_request(key: bytes) -> bytes:
    text = b"for _ = 1, 8 do redis.call('incr', KEYS[1]) end return redis.status_reply('OK')"
    return b"*4\r\n$4\r\nEVAL\r\n$%d\r\n%s\r\n$1\r\n1\r\n$%d\r\n%s\r\n" % (len(text), text, len(key), key)


def await_idle(cpu: Callable[[], float], nodes: int = 1) -> None:
    """Waits until checkpoints and their maintenance take no more CPU."""
    before = -math.inf
    while (now := cpu()) > before + 0.1 * nodes:
        before = now
        time.sleep(5)


class Node:
    """A node that ends with `stack`. It is alone, or has a `number` among nodes with these client `ports`."""

    def __init__(self, stack: contextlib.ExitStack, *args: str, shards: int = 2, ports: Sequence[int] = (), number: int = 1) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET))
        ports = ports or [random.randrange(10_000, 20_000, 200)]
        self.stack, self.port, self.names = stack, ports[number - 1], [f"ringraft-{number}-{shard}" for shard in range(shards)]
        members = ",".join(f"{node}=127.0.0.1:{port + 100}" for node, port in enumerate(ports, 1))
        self.target = ["--target", f"127.0.0.1:{self.port}"]
        own = ["--node", str(number), "--data", folder, "--cluster", members, "--client", f"127.0.0.1:{self.port}"]
        words = [sys.argv[1], "serve", "--log", "error", "--shards", str(shards), *own, *args]
        self.process = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
        stack.callback(self.process.kill)
        if len(ports) == 1:
            self.await_start()

    def await_start(self) -> None:
        self.tool("status", "--wait", "60s")
        tasks = Path(f"/proc/{self.process.pid}/task").iterdir()
        named = {(task / "comm").read_text().strip(): task for task in sorted(tasks, key=lambda task: -int(task.name))}
        self.shards = [named[name] for name in self.names]

    def tool(self, *words: object) -> str:
        return output(sys.argv[1], *words, *self.target)

    def layout(self) -> dict:
        return json.loads(self.tool("group", "ls", "--json"))

    def await_rest(self) -> None:
        await_idle(lambda: cpu_seconds(Path(f"/proc/{self.process.pid}")))

    def hold_shards(self, share: float = SHARE, period: int = PERIOD) -> None:
        """Holds each shard to its share of a core."""
        for task in self.shards:
            group = CONTROLLER / f"ringraft-bench-{task.name}"
            group.mkdir()
            self.stack.callback(group.rmdir)
            self.stack.callback(self.process.wait)
            self.stack.callback(self.process.kill)
            for name, value in (("cpu.cfs_period_us", period), ("cpu.cfs_quota_us", round(share * period)), ("tasks", task.name)):
                (group / name).write_text(str(value))


class Pipelines:
    """Lasting connections that send pipelines of scripts, each within one hash tag."""

    def __init__(self, node: Node, keeps_tag: bool) -> None:
        self.node, self.selector = node, selectors.DefaultSelector()
        tags = sorted((b"%d" % number for number in range(TAGS)), key=lambda tag: binascii.crc_hqx(tag, 0) % 16384)
        pipeline = lambda tag: b"".join(script_request(b"{%s}%d" % (tag, random.randrange(2000))) for _ in range(PIPELINE))
        for number in range(CONNECTIONS):
            own = [tags[number * TAGS // CONNECTIONS]] * TAGS if keeps_tag else tags
            connection = node.stack.enter_context(socket.create_connection(("127.0.0.1", node.port)))
            self.selector.register(connection, selectors.EVENT_READ, [[pipeline(tag) for tag in own], 0])

    def run(self, seconds: float) -> list[float]:
        """The scripts a second, and the busier shard's share of the CPU of both."""
        began, before, replies, waiting = time.monotonic(), [cpu_seconds(task) for task in self.node.shards], 0, CONNECTIONS
        for key in self.selector.get_map().values():
            key.fileobj.sendall(random.choice(key.data[0]))
        while waiting:
            for key, _ in self.selector.select():
                answer = key.fileobj.recv(4096)
                assert answer and b"-" not in answer, answer
                key.data[1] += len(answer)
                if key.data[1] == PIPELINE * len(b"+OK\r\n"):
                    key.data[1], replies = 0, replies + PIPELINE
                    if time.monotonic() < began + seconds:
                        key.fileobj.sendall(random.choice(key.data[0]))
                    else:
                        waiting -= 1
        used = [cpu_seconds(task) - first for task, first in zip(self.node.shards, before)]
        return [replies / (time.monotonic() - began), max(used) / sum(used)]


def cores(keeps_tag: bool) -> None:
    with contextlib.ExitStack() as stack:
        fixed, default = Node(stack, "--groups", "1"), Node(stack)
        for node in (fixed, default):
            node.hold_shards()
        sides = [Pipelines(node, keeps_tag) for node in (fixed, default)]
        sides[1].run(45)
        rounds = [[side.run(SECONDS) for side in sides] for _ in range(ROUNDS)]
        (one, _), (many, share) = ([statistics.median(figure) for figure in zip(*side)] for side in zip(*rounds))
        tags = "each connection keeps its hash tag" if keeps_tag else "each pipeline draws a hash tag"
        groups = len(default.layout()["groups"])
        print(f"{tags}: {one:,.0f} scripts a second with one group, {many:,.0f} with {groups}: {many / one:.2f} times", end="; ")
        print(f"the busier shard has {share:.2f} of the CPU", flush=True)


def write_keys(node: Node, prefix: bytes) -> None:
    with socket.create_connection(("127.0.0.1", node.port)) as connection, connection.makefile("rb") as replies:
        for first in range(0, MOVED_KEYS, ROUND_KEYS):
            numbers = range(first, first + ROUND_KEYS)
            connection.sendall(b"".join(set_request(b"%s:%09d" % (prefix, number), os.urandom(128)) for number in numbers))
            assert replies.read(ROUND_KEYS * len(b"+OK\r\n")) == ROUND_KEYS * b"+OK\r\n"


def beside_load(node: Node, work: Callable[[], object]) -> tuple[float, float, float]:
    """The seconds that `work` takes, the node's CPU in them, and the 99th percentile of a steady load in milliseconds."""
    process, words = Path(f"/proc/{node.process.pid}"), ["bench", "--json", "--rate", str(RATE), "--duration", "1h", *node.target]
    began, cpu = time.monotonic(), cpu_seconds(process)
    with subprocess.Popen([sys.argv[1], *words], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as load:
        try:
            work()
        finally:
            load.send_signal(signal.SIGINT)
        report = json.loads(load.communicate()[0])
    assert load.returncode == 0, report
    return time.monotonic() - began, cpu_seconds(process) - cpu, report["latency"]["p99_us"] / 1000


def move() -> None:
    with contextlib.ExitStack() as stack:
        node = Node(stack, "--groups", "1")
        write_keys(node, b"d")
        node.await_rest()
        beside_load(node, lambda: time.sleep(10))
        calm, calm_cpu, before = beside_load(node, lambda: time.sleep(40))
        seconds, cpu, during = beside_load(node, lambda: node.tool("group", "split", "1", "--at", "1", "--wait", "1h"))
        # The taking group merges its files after the move.
        process = Path(f"/proc/{node.process.pid}")
        unmerged = cpu_seconds(process)
        node.await_rest()
        merging = cpu_seconds(process) - unmerged
        # The load's keys go evenly to the other shard, so its own CPU is the mean of that before and after.
        moved, moved_cpu, _ = beside_load(node, lambda: time.sleep(40))
        own_cpu = cpu - seconds * (calm_cpu / calm + moved_cpu / moved) / 2
        print(f"{MOVED_KEYS:,} keys move in {seconds:.0f} s, with {cpu:.0f} s of CPU, and {own_cpu:.0f} s beyond the load's", end="; ")
        print(f"the merges behind it take {merging:.0f} s", end="; ")
        print(f"p99 {before:.1f} ms before and {during:.1f} ms meanwhile: {during / before:.2f} times", flush=True)


def quiet(policy: str) -> None:
    with contextlib.ExitStack() as stack:
        node = Node(stack, "--groups", "1")
        process = Path(f"/proc/{node.process.pid}")
        write_keys(node, b"d")
        node.await_rest()
        output("redis-cli", "-p", node.port, "config", "set", "maxmemory-policy", policy)
        began, cpu = time.monotonic(), cpu_seconds(process)
        node.tool("group", "split", "1", "--at", "1", "--wait", "1h")
        seconds = time.monotonic() - began
        node.await_rest()
        print(f"without a load, under {policy}: the move takes {seconds:.0f} s, and {cpu_seconds(process) - cpu:.0f} s of CPU", flush=True)


def jobs() -> None:
    with contextlib.ExitStack() as stack:
        node = Node(stack, "--balance-after", "2s")
        node.hold_shards()
        env = {"RINGRAFT_NODE_PACKAGES": str(TARGET / "node"), "REDIS_URL": f"redis://127.0.0.1:{node.port}", "CONCURRENCY": "64"}
        for queue in ("jobs", "{jobs}"):
            findings, began = set(), time.monotonic()
            while time.monotonic() < began + 20:
                work = threading.Thread(target=output, args=("node", ROOT / "benches/jobs/bullmq.mjs"), kwargs=env | {"QUEUE": queue})
                work.start()
                while work.is_alive():
                    status = json.loads(node.tool("balance", "status", "--json"))
                    findings.update(finding["text"].partition("whole: ")[2][:20] for finding in status["findings"])
                    work.join(0.5)
            print(f"BullMQ, queue `{queue}`: {node.layout()['version']} changes of the groups; hindered by {sorted(findings)}", flush=True)


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    parts = sys.argv[2:] or ["cores", "move", "quiet", "jobs"]
    if {"cores", "jobs"} & set(parts) and not os.access(CONTROLLER / "tasks", os.W_OK):
        sys.exit(f"{CONTROLLER} cannot be written, so the shards cannot be held to a share of a core")
    if "cores" in parts:
        for keeps_tag in (True, False):
            cores(keeps_tag)
    if "move" in parts:
        move()
    if "quiet" in parts:
        for policy in ("noeviction", "allkeys-lru"):
            quiet(policy)
    if "jobs" in parts:
        jobs()


if __name__ == "__main__":
    main()
