#!/usr/bin/env python3
"""What more nodes hold and serve, and what their coming and going costs.

    benches/growth.py RINGRAFT [grow] [rate] [fifty]

`rate` needs root and the cpu controller of control groups of version 1. `fifty` needs root and iproute2.
"""

import contextlib
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

sys.dont_write_bytecode = True
from balance import CONTROLLER, await_idle, cpu_seconds
from groups import ROUNDS, TARGET, output

# The keys of `grow`, of 1,000 bytes each, and the requests a second beside it.
KEYS, RATE = int(os.environ.get("KEYS", 200_000)), 2_000
# The share of a core that each node of `rate` is held to, and the period of that quota in microseconds.
SHARE, PERIOD = 0.1, 20_000
PACE_BYTES = 8 << 20


def wait(what: str, is_so: Callable[[], object]) -> float:
    """The seconds until `is_so` holds."""
    began = time.monotonic()
    while not is_so():
        if time.monotonic() > began + 600:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.5)
    return time.monotonic() - began


class Cluster:
    """Nodes of one shard on loopback, which end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, founders: int, *args: str) -> None:
        self.stack, self.args, self.founders = stack, args, founders
        self.folder = stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET))
        self.port, self.nodes = random.randrange(10_000, 20_000, 200), {}
        self.start(range(1, founders + 1))
        self.tool("status", "--wait", "5m")

    def address(self, node: int, offset: int = 0) -> str:
        return f"127.0.0.1:{self.port + node + offset}"

    def before(self, node: int) -> list[str]:
        """The words before the command of a node, or with 0 of a tool."""
        return []

    def start(self, nodes: Iterable[int]) -> None:
        for node in nodes:
            members = ",".join(f"{other}={self.address(other, 100)}" for other in range(1, self.founders + 1))
            way = ["--cluster", members] if node <= self.founders else ["--join", self.address(1, 100), "--peer-listen", self.address(node, 100)]
            own = ["--node", str(node), "--data", f"{self.folder}/{node}", "--client", self.address(node), "--zone", f"zone-{node % 3}"]
            words = [*self.before(node), sys.argv[1], "serve", "--log", "error", "--shards", "1", *own, *way, *self.args]
            self.nodes[node] = self.stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL))
            self.stack.callback(self.nodes[node].kill)

    def end(self, node: int, how: signal.Signals) -> None:
        self.nodes[node].send_signal(how)
        self.nodes.pop(node).wait()

    def tool(self, *words: object, at: Iterable[int] = ()) -> str:
        return output(*self.before(0), sys.argv[1], *words, "--target", ",".join(map(self.address, at or [min(self.nodes)])))

    def status(self) -> dict:
        return json.loads(self.tool("status", "--json"))

    def held(self) -> dict[int, int]:
        return {holding["node"]: holding["bytes"] for holding in self.status()["placing"]["nodes"]}

    def await_rest(self, calm: float = 15) -> float:
        """Waits until all nodes have joined and nothing has moved for `calm` seconds. Returns the seconds before those."""
        began = moved = time.monotonic()

        def rests() -> bool:
            nonlocal moved
            status = self.status()
            joined = {member["id"] for member in status["members"] if member["state"] == "active"}
            if status.get("placing", {}).get("moves") or status.get("table", {}).get("move") or not joined >= set(self.nodes):
                moved = time.monotonic()
            return time.monotonic() > moved + calm

        wait("the replicas to rest", rests)
        return moved - began

    def cpu(self) -> list[float]:
        return [cpu_seconds(Path(f"/proc/{process.pid}")) for process in self.nodes.values()]

    def beside_load(self, work: Callable[[], object], at: Iterable[int], rate: int = RATE) -> tuple[float, int]:
        """The 99th percentile of a steady load in milliseconds while `work` runs, and its failed requests."""
        words = ["bench", "--json", "--rate", rate, "--duration", "1h", "--keys", KEYS, "--value", 1000, "--target", ",".join(map(self.address, at))]
        with subprocess.Popen([*self.before(0), sys.argv[1], *map(str, words)], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as load:
            try:
                work()
            finally:
                load.send_signal(signal.SIGINT)
            report = json.loads(load.communicate()[0])
        return report["latency"]["p99_us"] / 1000, sum(report["errors"].values()) + sum(report["outcome_unknown"].values())


class Apart(Cluster):
    """Nodes in network namespaces of their own, which one more namespace routes."""

    def __init__(self, stack: contextlib.ExitStack, founders: int, *args: str) -> None:
        for node in range(founders + 1):
            output("ip", "netns", "add", self.before(node)[-1])
            stack.callback(output, "ip", "netns", "delete", self.before(node)[-1])
            output(*self.before(node), "ip", "link", "set", "lo", "up")
        output(*self.before(0), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        for node in range(1, founders + 1):
            output(*self.before(0), "ip", "link", "add", f"to{node}", "type", "veth", "peer", "name", "out", "netns", self.before(node)[-1])
            for place, link, host in ((0, f"to{node}", 1), (node, "out", 2)):
                output(*self.before(place), "ip", "address", "add", f"10.77.{node}.{host}/24", "dev", link)
                output(*self.before(place), "ip", "link", "set", link, "up")
            output(*self.before(node), "ip", "route", "add", "default", "via", f"10.77.{node}.1")
        super().__init__(stack, founders, "--insecure", *args)

    def address(self, node: int, offset: int = 0) -> str:
        return f"10.77.{node}.2:{6101 + offset}"

    def before(self, node: int) -> list[str]:
        return ["ip", "netns", "exec", f"ringraft-bench-{os.getpid()}-{node}"]


def grow() -> None:
    with contextlib.ExitStack() as stack:
        cluster, seconds = Cluster(stack, 3, "--replace-after", "5s"), []
        cluster.tool("bench", "--load", "--keys", KEYS, "--value", 1000, "--duration", "1s", "--pipeline", 8)
        cluster.await_rest()
        # The first load leaves files to write and to merge, which would slow the requests that growth is compared with.
        cluster.tool("snapshot", "take", "--wait", "5m", at=cluster.nodes)
        await_idle(lambda: sum(cluster.cpu()), len(cluster.nodes))
        os.sync()
        before, (calm, _) = cluster.held()[1], cluster.beside_load(lambda: time.sleep(45), (1, 2, 3))
        cluster.start(range(4, 10))
        during, failed = cluster.beside_load(lambda: seconds.append(cluster.await_rest()), (1, 2, 3))
        shares, groups = [held / before for held in cluster.held().values()], len(cluster.status()["groups"]) - 1
        print(f"3 nodes with {before >> 20} MiB become 9 in {seconds[0]:.0f} s, with {groups} groups", end="; ")
        print(f"each holds {min(shares):.2f} to {max(shares):.2f} of that; {failed} requests fail", end="; ")
        print(f"p99 {calm:.1f} ms before and {during:.1f} ms meanwhile: {during / calm:.2f} times", end="; ")
        after, _ = cluster.beside_load(lambda: time.sleep(45), (1, 2, 3))
        print(f"{after:.1f} ms with nine nodes afterwards", flush=True)

        lost = cluster.held()[9]

        def replace() -> None:
            cluster.end(9, signal.SIGKILL)
            wait("the first order", lambda: cluster.status()["placing"]["moves"])
            seconds.append(wait("new replicas", lambda: cluster.held()[9] == 0))

        cluster.beside_load(replace, (1, 2, 3))
        print(f"a lost node's {lost >> 20} MiB are made anew in {seconds[1]:.1f} s: {seconds[1] * PACE_BYTES / lost:.2f} times their time at the pace", flush=True)


def rate() -> None:
    with contextlib.ExitStack() as stack:
        sides = [Cluster(stack, nodes, "--groups", "9", "--replicas", "3", "--redirect", "moved", "--balance-after", "2s") for nodes in (3, 9)]
        for side in sides:
            side.await_rest(8)
            for process in side.nodes.values():
                group = CONTROLLER / f"ringraft-bench-{process.pid}"
                group.mkdir()
                for callback in (group.rmdir, process.wait, process.kill):
                    stack.callback(callback)
                for name, value in (("cpu.cfs_period_us", PERIOD), ("cpu.cfs_quota_us", int(SHARE * PERIOD)), ("cgroup.procs", process.pid)):
                    (group / name).write_text(str(value))

        def run(side: Cluster) -> tuple[float, float]:
            before = side.cpu()
            words = ["--cluster", "--duration", "8s", "--warmup", "0s", "--connections", 72, "--pipeline", 32, "--keys", 100_000]
            report = json.loads(side.tool("bench", "--json", *words, at=side.nodes))
            return report["requests_per_second"], max(cpu - first for cpu, first in zip(side.cpu(), before)) / report["requests"] * 1e6

        rounds = [[run(side) for side in sides] for _ in range(ROUNDS)]
        (three, three_us), (nine, nine_us) = ([statistics.median(figure) for figure in zip(*side)] for side in zip(*rounds))
        print(f"{three:,.0f} requests a second with 3 nodes, {nine:,.0f} with 9: {nine / three:.2f} times", end="; ")
        print(f"the busiest node's CPU for each request of the cluster: {three_us:.2f} and {nine_us:.2f} µs", flush=True)


def fifty() -> None:
    with contextlib.ExitStack() as stack:
        cluster = Apart(stack, 50, "--groups", "50", "--replicas", "3", "--segment-bytes", str(4 << 20))
        seconds = cluster.await_rest()
        counts = [holding["replicas"] for holding in cluster.status()["placing"]["nodes"]]
        print(f"50 nodes rest after {seconds:.0f} s, with {min(counts)} to {max(counts)} replicas each", flush=True)
        before = cluster.cpu()
        time.sleep(30)
        idle = [100 * (cpu - first) / 30 for cpu, first in zip(cluster.cpu(), before)]
        print(f"an idle node takes {statistics.median(idle):.1f} % of a core, and the busiest {max(idle):.1f} %", flush=True)

        # Fifty nodes leave little of a small machine, so the load is light.
        def restart_all() -> None:
            for node in range(2, 51):
                cluster.end(node, signal.SIGTERM)
                cluster.start([node])
                cluster.tool("status", "--wait", "2m", at=[node])

        print(f"{cluster.beside_load(restart_all, [1], RATE // 10)[1]} requests of node 1 fail while the others restart in turn", flush=True)
        for node in range(2, 51, 3):
            cluster.end(node, signal.SIGKILL)
        seconds = wait("all groups", lambda: cluster.tool("status", "--check", "--wait", "2m"))
        print(f"all groups serve {seconds:.1f} s after the loss of a zone", end="; ")
        print(f"{cluster.beside_load(lambda: time.sleep(10), [1], RATE // 10)[1]} requests fail after that", flush=True)


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    for part in (grow, rate, fifty):
        if part.__name__ in (sys.argv[2:] or [part.__name__]):
            part()


if __name__ == "__main__":
    main()
