#!/usr/bin/env python3
"""Makes the archives of clusters that were killed in the middle of their work: interrupt.py SERVER LEVEL OUT

`moving` is killed within a slot move, and `prepared` between the Prepare and the Commit of a transaction. The release
then starts again, and its replies go beside the archive. tests/it/released.rs checks both moments in the logs.
"""
import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from make import MIB, Client, answers, free_port, pack, save_answers, strings, types

# No election begins while nodes are frozen.
FLAGS = ['--shards=1', '--groups=1', '--replicas=3', f'--segment-bytes={MIB}', '--transfer-mib-per-second=1',
         '--election-timeout=5s', '--deadline=30s', '--log=warn']
ACCOUNTS = [f'account:{number}' for number in range(20)]


class Cluster:
    def __init__(self, server: str, folder: Path, nodes: int) -> None:
        self.server, self.folder = server, folder
        self.ports = {node: free_port() for node in range(1, nodes + 1)}
        self.peers = ','.join(f'{node}=127.0.0.1:{free_port()}' for node in self.ports)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self) -> Client:
        for node, port in self.ports.items():
            own = [f'--node={node}', f'--data={self.folder}/n{node}', f'--client=127.0.0.1:{port}']
            self.processes[node] = subprocess.Popen([self.server, 'serve', *own, f'--cluster={self.peers}', *FLAGS])
        self.tool('status --wait 60s')
        return Client(self.ports[1])

    def tool(self, line: str) -> bytes:
        return subprocess.check_output([self.server, *line.split(), f'--target=127.0.0.1:{self.ports[1]}'])

    def status(self, node: int) -> Any:
        return json.loads(Client(self.ports[node])('RINGRAFT', 'STATUS'))

    def group(self, node: int, group: int) -> Any:
        return next((found for found in self.status(node)['groups'] if found['id'] == group), {})

    def layout(self) -> Any:
        return json.loads(self.tool('group ls --json'))

    def send(self, number: signal.Signals, *nodes: int) -> None:
        for node in nodes:
            self.processes[node].send_signal(number)

    def close(self) -> None:
        """Kills all nodes. They are frozen first, so that none acts on the end of another."""
        self.send(signal.SIGSTOP, *self.processes)
        for process in self.processes.values():
            process.kill()
            process.wait()


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(.002)


def read_until_killed(redis: Client) -> None:
    """A move keeps its slow pace only while a client is served."""
    with suppress(OSError, RuntimeError):
        while True:
            redis('GET', 'key:3')


def moving(cluster: Cluster, redis: Client, level: int) -> list[Any]:
    """The new group of a split has a part of its keys, and one replica has a checkpoint of them. Returns the right answers."""
    for number in range(100):
        redis('SET', f'large:{number}', f'{number:04}' * 10000)
    cluster.tool('snapshot take --wait 60s')
    expected = answers(redis, level, 1)
    threading.Thread(target=read_until_killed, args=[Client(cluster.ports[1])], daemon=True).start()
    redis('RINGRAFT', 'GROUP', 'SPLIT', 1000)

    def await_entries(field: str, count: int) -> None:
        until(lambda: cluster.group(2, 2).get(field, 0) >= count)

    await_entries('applied', 8)
    Client(cluster.ports[2])('RINGRAFT', 'SNAPSHOT')
    await_entries('snapshot', 8)
    await_entries('applied', cluster.group(2, 2)['applied'] + 4)
    assert cluster.status(2)['table']['move']['slots_left'] > 0
    return expected


def prepared(cluster: Cluster, redis: Client, level: int) -> list[Any]:
    """Both groups have the Prepare of an MSET, and one replica has it in a checkpoint. Returns the right answers."""
    cluster.tool('group split 1 --wait 60s')
    for group, holders in ((1, {1, 2, 3}), (2, {1, 3, 4})):
        voters = set(cluster.group(1, group)['config']['voters'])
        for source, target in zip(voters - holders, holders - voters, strict=True):
            cluster.tool(f'group move {group} {source} {target} --wait 60s')
    redis('MSET', *[word for key in ACCOUNTS for word in (key, 'new')])
    expected = answers(redis, level, 1)
    redis('MSET', *[word for key in ACCOUNTS for word in (key, 'old')])
    until(lambda: all(cluster.status(node)['metrics']['ringraft_transaction_parts'] == 0 for node in cluster.ports))
    for group in (1, 2):
        cluster.tool(f'transfer --group {group} --to 1')
    redis('MGET', *ACCOUNTS)
    last = {group: cluster.group(1, group)['last'] for group in (1, 2)}

    # Only group 1 keeps its quorum, so the coordinator waits for group 2.
    cluster.send(signal.SIGSTOP, 3, 4)
    redis.send('MSET', *[word for key in ACCOUNTS for word in (key, 'new')])
    until(lambda: cluster.group(1, 1)['applied'] > last[1] and cluster.group(1, 2)['last'] > last[2])
    Client(cluster.ports[1])('RINGRAFT', 'SNAPSHOT')
    until(lambda: cluster.group(1, 1)['snapshot'] > last[1])
    assert cluster.status(1)['metrics']['ringraft_locked_keys'] > 0

    # The followers find the Prepare in their sockets, and the coordinator never reads their answers.
    cluster.send(signal.SIGSTOP, 1)
    cluster.send(signal.SIGCONT, 3, 4)
    until(lambda: all(cluster.group(node, 2)['last'] > last[2] for node in (3, 4)))
    time.sleep(.5)  # no status says that a follower has persisted an entry
    return expected


def make(cluster: Cluster, interrupt: Callable[[Cluster, Client, int], list[Any]], level: int, out: Path) -> None:
    redis = cluster.start()
    until(lambda: cluster.status(1)['level'] == level)
    strings(redis, 1)
    types(redis, 1)
    redis('HEXPIRE', 'hash:200', 2_000_000_000, 'FIELDS', 2, 'm5', 'm150')
    expected = interrupt(cluster, redis, level)
    cluster.close()
    pack(cluster.folder, out)

    redis = cluster.start()
    until(lambda: cluster.layout()['move'] is None)
    assert answers(redis, level, 1) == expected
    save_answers([*expected, [['DBSIZE'], redis('DBSIZE')]], cluster.folder.name, out)


def main(server: str, level: int, out: Path) -> None:
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=out) as work:
        for interrupt, nodes in ((moving, 3), (prepared, 4)):
            with closing(Cluster(server, Path(work, interrupt.__name__), nodes)) as cluster:
                make(cluster, interrupt, level, out)


if __name__ == '__main__':
    main(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]))
