#!/usr/bin/env python3
"""What the boundaries between groups cost: three nodes with 16 groups beside three with one, loaded in turns.

    benches/groups.py RINGRAFT [rates] [jobs] [programs] [rename] [overload]

Each figure is the median of ROUNDS (3) runs. `.ci/run tests` installs the programs that it needs.
"""

import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
ROUNDS = int(os.environ.get("ROUNDS", 3))
KEY = "key:__rand_int__"
TRANSFER = "redis.call('decr', KEYS[1]) return redis.call('incr', KEYS[2])"
# The name of each load, its requests at each node, and its arguments for redis-benchmark.
LOADS = [
    ("SET, pipeline 16", 100_000, ["-P", "16", "set", KEY, "x"]),
    ("GET, pipeline 16", 100_000, ["-P", "16", "get", KEY]),
    ("MSET of 10 keys", 10_000, ["mset", *[KEY, "x"] * 10]),
    ("transfers between two keys", 10_000, ["eval", TRANSFER, "2", "a", "b"]),
]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def output(*words: object, **env: str) -> str:
    return subprocess.check_output([str(word) for word in words], env=os.environ | env, text=True)


class Cluster:
    """Three nodes of one shard, which end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, *args: str) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET))
        members = ",".join(f"{node}=127.0.0.1:{free_port()}" for node in (1, 2, 3))
        self.ports, self.pids = [free_port() for _ in range(3)], []
        for node, port in enumerate(self.ports, 1):
            own = ["--node", str(node), "--data", f"{folder}/{node}", "--client", f"127.0.0.1:{port}"]
            words = [sys.argv[1], "serve", "--log", "error", "--shards", "1", "--cluster", members, *own, *args]
            process = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
            stack.callback(process.kill)
            self.pids.append(process.pid)
        for port in self.ports:
            output(sys.argv[1], "status", "--wait", "60s", "--target", f"127.0.0.1:{port}")

    def ask(self, *words: object) -> str:
        return output("redis-cli", "-e", "-p", self.ports[0], *words)

    def cpu_seconds(self) -> float:
        fields = [Path(f"/proc/{pid}/stat").read_text().split() for pid in self.pids]
        return sum(int(own[13]) + int(own[14]) for own in fields) / os.sysconf("SC_CLK_TCK")

    def load(self, requests: int, args: list[str]) -> list[float]:
        """Requests a second of 64 connections at all nodes, and microseconds of CPU for each. A refusal ends the run."""
        began, cpu = time.monotonic(), self.cpu_seconds()
        common = ["redis-benchmark", "-q", "-r", "100000", "-n", str(requests)]
        each = [[*common, "-p", str(port), "-c", str(count), *args] for port, count in zip(self.ports, (22, 21, 21))]
        for load in [subprocess.Popen(words, stdout=subprocess.DEVNULL) for words in each]:
            assert load.wait() == 0
        return [3 * requests / (time.monotonic() - began), 1e6 * (self.cpu_seconds() - cpu) / 3 / requests]

    def overload(self) -> list[float]:
        """On popular keys: the saturated rate, the rate served when three times that is offered, and its percentage. An error ends the run."""
        targets = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        bench = [sys.argv[1], "bench", "--json", "--target", targets, "--ycsb", "a", "--keys", 2000, "--duration", "5s", "-P", 64]
        saturated = json.loads(output(*bench))["requests_per_second"]
        over = json.loads(output(*bench, "--rate", round(3 * saturated)))
        assert not over["errors"] and not over["outcome_unknown"], over
        return [saturated, over["requests_per_second"], 100 * over["requests_per_second"] / saturated]

    def jobs(self, queue: str) -> list[float]:
        """BullMQ's jobs a second."""
        env = {"RINGRAFT_NODE_PACKAGES": str(TARGET / "node"), "REDIS_URL": f"redis://127.0.0.1:{self.ports[0]}"}
        return [float(output("node", ROOT / "benches/jobs/bullmq.mjs", QUEUE=queue, CONCURRENCY="64", **env))]

    def programs(self, file: Path) -> list[float]:
        """The seconds that a file of the tests' programs takes, and the milliseconds of the nodes' CPU."""
        self.ask("flushall")
        began, cpu = time.monotonic(), self.cpu_seconds()
        words = [TARGET / "python/bin/python", "-B", file] if file.suffix == ".py" else ["node", file, TARGET / "node"]
        output(*words, self.ports[0], FREE_PORT=str(free_port()))
        return [time.monotonic() - began, 1000 * (self.cpu_seconds() - cpu)]

    def beside(self, *words: object) -> list[float]:
        """The seconds of a program, and the milliseconds of SETs in two groups meanwhile: the 99th percentile and the longest."""
        work, began, waits = threading.Thread(target=output, args=words), time.monotonic(), []
        with socket.create_connection(("127.0.0.1", self.ports[0])) as other:
            work.start()
            while work.is_alive():
                for tag in (b"a", b"b"):
                    sent = time.monotonic()
                    other.sendall(b"set {%s}other 1\r\n" % tag)
                    assert other.recv(100) == b"+OK\r\n"
                    waits.append(1000 * (time.monotonic() - sent))
        return [time.monotonic() - began, statistics.quantiles(waits, n=100)[-1], max(waits)]

    def rename(self) -> list[float]:
        """The same for the pushes that make a list of 1 GiB, and then for its RENAME to another group."""
        self.ask("flushall")
        pushes = self.beside("redis-benchmark", "-p", self.ports[0], "-c", 8, "-n", 1 << 16, "rpush", "a", os.urandom(8192).hex())
        renaming = self.beside("redis-cli", "-p", self.ports[0], "rename", "a", "b")
        assert int(self.ask("llen", "b")) >= 1 << 16
        return pushes + renaming


def row(name: str, sides: list[Cluster], measure: Callable[[Cluster], list[float]]) -> None:
    rounds = [[measure(side) for side in sides] for _ in range(ROUNDS)]
    cells = [", ".join(f"{statistics.median(figure):,.1f}" for figure in zip(*side)) for side in zip(*rounds)]
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    parts = sys.argv[2:] or ["rates", "jobs", "programs", "rename", "overload"]
    with contextlib.ExitStack() as stack:
        one, many = Cluster(stack, "--groups", "1"), Cluster(stack, "--groups", "16")
        print("| | 1 group | 16 groups | 16 groups, --pipeline-order false |")
        if "rates" in parts:
            loose = Cluster(stack, "--groups", "16", "--pipeline-order", "false")
            for name, requests, args in LOADS:
                row(f"{name}: a second, µs of CPU", [one, many, loose], lambda side: side.load(requests, args))
        if "jobs" in parts:
            for queue in ("jobs", "{jobs}"):
                row(f"BullMQ, queue `{queue}`: a second", [one, many], lambda side: side.jobs(queue))
        if "programs" in parts:
            for kind in ("caches", "locks", "messages", "queues", "structures"):
                for file in sorted((ROOT / "tests/it/programs").glob(f"{kind}.*")):
                    row(f"{file.name}: s, ms of CPU", [one, many], lambda side: side.programs(file))
        if "overload" in parts:
            row("saturated, served under overload, per cent", [one, many], Cluster.overload)
        if "rename" in parts:
            row("RPUSH, then RENAME of 1 GiB: s, ms of other SETs (p99, longest) |", [many], Cluster.rename)


if __name__ == "__main__":
    main()
