#!/usr/bin/env python3
"""The rate of a default node with eight shards over that of a node with one.

    benches/shards.py RINGRAFT [LOAD]...

Each shard is held to the same share of a core. That needs root, and the cpu controller of control groups of version 1.
"""

import contextlib
import json
import random
import shlex
import statistics
import sys
import time
from dataclasses import dataclass

sys.dont_write_bytecode = True
from balance import Node
from groups import ROUNDS, output

QUOTA_US, CONNECTIONS = 1000, 256
SET = "set key:__rand_int__ xxx"
HSET = "hset h:__rand_int__ field value"
LIMITER = """eval 'local n = redis.call("incr", KEYS[1]) if n == 1 then redis.call("expire", KEYS[1], 600) end return n' 1 limit:__rand_int__"""


@dataclass
class Load:
    """A load of redis-benchmark. Without a command it is that of `ringraft bench`."""

    title: str
    command: str = SET
    pipeline: int = 16
    keys: int = 100_000
    nodes: int = 1
    at_follower: bool = False
    settings: str = ""
    seconds: int = 2


LOADS = {
    "set1": Load("SET without a pipeline", pipeline=1),
    "get1": Load("GET without a pipeline", "-t get", pipeline=1),
    "set": Load("SET"),
    "get": Load("GET", "-t get"),
    "hset": Load("HSET", HSET),
    "set64": Load("SET at pipeline 64", pipeline=64),
    "get64": Load("GET at pipeline 64", "-t get", pipeline=64),
    "hset64": Load("HSET at pipeline 64", HSET, pipeline=64),
    "mix": Load("one SET in eleven, of 256 bytes", ""),
    "mset": Load("MSET of 10 without a pipeline", "-t mset", pipeline=1),
    "ex600": Load("SET with `EX 600`", f"{SET} EX 600"),
    "ex1": Load("SET with `EX 1`, of 10 million keys", f"{SET} EX 1", keys=10_000_000),
    "few": Load("SET of 1,000 keys", keys=1000),
    "many": Load("SET of 10 million keys", keys=10_000_000),
    "lasting": Load("the same in runs of 12 seconds", keys=10_000_000, seconds=12),
    "lru": Load("SET below a `maxmemory` with LRU", settings="maxmemory 4gb maxmemory-policy allkeys-lru"),
    "hot": Load("INCR of one key", "incr hot"),
    "limiter": Load("the script of a rate limiter, without a pipeline", LIMITER, pipeline=1),
    "limiter16": Load("the same with a pipeline", LIMITER),
    "leader": Load("SET at the leader of three nodes", nodes=3),
    "follower": Load("SET at a follower", nodes=3, at_follower=True),
}


def start(stack: contextlib.ExitStack, load: Load, shards: int) -> list[Node]:
    """The nodes of one side. The first one gets the load."""
    ports, leader = random.sample(range(10_000 + 10 * shards, 20_000, 200), load.nodes), 1 + load.at_follower
    nodes = [Node(stack, f"--leads={number == leader}", shards=shards, ports=ports, number=number) for number in range(1, load.nodes + 1)]
    for node in nodes:
        node.await_start()
    while not metric(nodes[leader - 1], "groups_led"):
        time.sleep(0.1)
    if load.settings:
        output("redis-cli", "-e", "-p", nodes[0].port, "config", "set", *load.settings.split())
    run(nodes[0], Load("", pipeline=64, keys=load.keys), 300_000)
    share = 0.08 if load.nodes == 1 else 0.05
    for node in nodes:
        node.hold_shards(share, round(QUOTA_US / share))
    return nodes


def metric(node: Node, name: str) -> int:
    return int(json.loads(node.tool("status", "--json"))["metrics"][f"ringraft_{name}"])


def run(node: Node, load: Load, requests: float) -> tuple[float, float, float]:
    """The rate, the microseconds of the shards' CPU for a request, and the busiest shard's part of them."""

    def spent() -> list[int]:
        return [int((task / "schedstat").read_text().split()[0]) for task in node.shards]

    count, before = max(round(requests), 2 * CONNECTIONS * load.pipeline), spent()
    if load.command:
        flags = ["-p", node.port, "--csv", "-c", CONNECTIONS, "-r", load.keys, "-P", load.pipeline, "-n", count]
        rate = float(output("redis-benchmark", *flags, *shlex.split(load.command)).splitlines()[-1].split('","')[-7])
    else:
        flags = ["--connections", CONNECTIONS, "--pipeline", load.pipeline, "--requests", count, "--reads", 91, "--value", 256]
        rate = float(json.loads(node.tool("bench", "--json", *flags))["requests_per_second"])
    used = [now - first for now, first in zip(spent(), before, strict=True)]
    return rate, sum(used) / 1000 / count, max(used) / sum(used)


def measure(load: Load) -> None:
    with contextlib.ExitStack() as stack:
        sides = [start(stack, load, shards) for shards in (1, 8)]
        rates = [run(nodes[0], load, load.seconds * run(nodes[0], load, 4000)[0])[0] for nodes in sides]
        rounds = [[run(nodes[0], load, load.seconds * rate) for nodes, rate in zip(sides, rates, strict=True)] for _ in range(ROUNDS)]
        lag = max(metric(node, "lag_entries") for node in sides[1])
        (one, one_cpu, _), (eight, cpu, part) = ([statistics.median(figure) for figure in zip(*side, strict=True)] for side in zip(*rounds, strict=True))
        print(f"| {load.title} | {one:,.0f} | {eight:,.0f} | {eight / one:.1f} | {one_cpu:.1f} µs, {cpu:.1f} µs | {part:.2f} |", flush=True)
        if lag:
            print(f"a replica was {lag} entries behind after the last run", flush=True)


def main() -> None:
    if len(sys.argv) < 2 or not LOADS.keys() >= set(sys.argv[2:]):
        sys.exit(f"{__doc__}\nThe loads are: {' '.join(LOADS)}")
    for name in sys.argv[2:] or LOADS:
        measure(LOADS[name])


if __name__ == "__main__":
    main()
