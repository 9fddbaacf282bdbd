#!/usr/bin/env python3
"""Makes the archive `dialect` of release 0.2.0: dialect.py SERVER OUT

Its log meets each place at which an entry of that release has another effect than the same command of today. A case is
named as the place's call of `Dialect::probed`, and its keys begin with `case:NAME:`. The node is killed before it takes a
checkpoint.

A place that only changes the length of a reply counts too: the replies of a transaction share one limit, and a pop that
exceeds it takes nothing.
"""
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from make import FAR, MIB, Client, free_port, pack, save_answers

REPLY_BYTES = 32 * MIB + 64 * 1024  # what the calls of a transaction share
REFUSAL_BYTES = 78  # what is set aside of that for each call
POPS = 600


def payload(value: bytes, version: int = 10) -> str:
    data, crc = value + version.to_bytes(2, 'little'), 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (crc & 1) * 0x95AC9329AC4BC9B5
    return (data + crc.to_bytes(8, 'little')).decode('latin-1')


def long_string(mib: int) -> bytes:
    """A compressed RDB string of a little more than `mib` MiB."""
    repeats = mib * MIB // 264 + 1
    packed = b'\0x' + b'\xe0\xff\0' * repeats
    return b'\xc3\x80' + len(packed).to_bytes(4) + b'\x80' + (1 + 264 * repeats).to_bytes(4) + packed


class Cases:
    def __init__(self, port: int) -> None:
        self.redis, self.prefix = Client(port), ''
        self.asked: list[Any] = []

    def words(self, line: str, *more: object) -> list[object]:
        """The words of a line, in which @ stands for the prefix of the case's keys."""
        return [*line.replace('@', self.prefix).split(), *more]

    def run(self, *commands: str | list[object]) -> None:
        """Runs one transaction. Its counter has it logged even if all else is refused."""
        for command in ('MULTI', *commands, 'INCR @count'):
            self.redis(*self.words(command) if isinstance(command, str) else command)
        self.redis('EXEC')

    @contextmanager
    def case(self, name: str, question: str) -> Iterator[None]:
        self.prefix = f'case:{name}:'
        yield
        self.asked.append([self.words(question), self.redis(*self.words(question))])

    def stream(self, entries: int, value: str = 'v') -> None:
        self.run(*[f'XADD @k {number + 1} f {value}' for number in range(entries)])

    def restore(self, name: str, value: bytes, version: int = 10) -> None:
        with self.case(name, 'EXISTS @k'):
            self.run(self.words('RESTORE @k 0', payload(value, version)))

    def reply(self, name: str, before: list[str], command: str | list[object], times: int = 8) -> None:
        """Measures the length of a reply by the pops that fit into the transaction behind it."""
        with self.case(name, 'LLEN @pops'):
            self.run(*before, 'RPUSH @pops' + ' x' * POPS)
            filled = REPLY_BYTES - REFUSAL_BYTES * (POPS + times + 4) - 7 * POPS
            reads = [f'GETRANGE filler 1 {size}' for size in (filled // 3, filled // 3, filled - filled // 3 * 2)]
            self.run(*reads, *[command] * times, *['LPOP @pops 1'] * POPS)
        assert 0 < self.asked[-1][1] < POPS, self.asked[-1]


def strings(cases: Cases) -> None:
    redis, words = cases.redis, cases.words
    with cases.case('string_limit', 'STRLEN @k'):
        cases.run(f'SETRANGE @k {16 * MIB - 1} x', 'APPEND @k y')
    with cases.case('short_append', 'STRLEN @k'):
        redis(*words('SET @k', 'x' * 60_000))
        redis(*words('APPEND @k', 'y' * 10_000))
    with cases.case('short_setrange', 'STRLEN @k'):
        redis(*words('SETRANGE @k 70000 x'))
    with cases.case('small_string', 'STRLEN @k'):
        cases.run('SETBIT @k 600000 1')
    with cases.case('small_bitop', 'STRLEN @k'):
        cases.run(words('SET @source', 'x' * 70_000), 'BITOP NOT @k @source')


def streams(cases: Cases) -> None:
    with cases.case('trim_batch', 'XLEN @k'):
        cases.stream(30, 'v' * 1000)
        cases.run('XTRIM @k MAXLEN ~ 5')
    with cases.case('id_below_deleted', 'XRANGE @k - +'):
        cases.stream(5)
        cases.run('XDEL @k 4 5', 'XSETID @k 3', 'XADD @k 4 f again')
    for name, entries, commands in (
        ('group_options', 1, ['XGROUP CREATE @k g 1 MKSTREAM ENTRIESREAD 1 MKSTREAM']),
        ('entries_read', 2, ['XGROUP CREATE @k g 1 ENTRIESREAD 9']),
        ('exclusive_id', 2, ['XGROUP CREATE @k g 2', 'XGROUP SETID @k g (1-0']),
        ('active_time', 1, ['XGROUP CREATE @k g 1', 'XGROUP CREATECONSUMER @k g c']),
        ('empty_claim', 1, ['XGROUP CREATE @k g 1', 'XCLAIM @k g c 0 1', 'XAUTOCLAIM @k g d 0 0']),
        ('empty_read', 1, ['XGROUP CREATE @k g 1', 'XREADGROUP GROUP g c STREAMS @k >']),
        ('same_stream', 3, ['XGROUP CREATE @k g 0', 'XREADGROUP GROUP g c COUNT 1 STREAMS @k @k > >']),
        ('read_count', 5, ['XGROUP CREATE @k g 0 ENTRIESREAD 0', 'XTRIM @k MAXLEN 3', 'XREADGROUP GROUP g c COUNT 1 STREAMS @k >']),
    ):
        with cases.case(name, 'XINFO GROUPS @k'):
            cases.stream(entries)
            cases.run(*commands)


def payloads(cases: Cases) -> None:
    far = FAR.to_bytes(8, 'little')
    cases.restore('payload_version', b'\0\1v', 15)
    cases.restore('valkey_hash', b'\x16\1\1f\1v' + b'\xff' * 8, 80)
    cases.restore('field_deadline', b'\x18' + far + b'\1\1\1f\1v', 12)
    cases.restore('restored_string', b'\0' + long_string(16))
    cases.restore('restored_bytes', b'\1\5' + long_string(13) * 5)
    # A stream without entries, whose consumer was seen and never active.
    cases.restore('restored_time', b'\x15\0\0\5\1\0\0\0\0\0\1\1g\5\1\0\0\1\1c' + far + b'\xff' * 8 + b'\0', 11)


def replies(cases: Cases) -> None:
    cases.redis('SETRANGE', 'filler', 16 * MIB - 1, 'x')
    cases.reply('score', ['ZADD @k 0.1 m'], 'ZSCORE @k m')
    cases.reply('scanned_score', ['ZADD @k 0.1 m'], 'ZSCAN @k 0')
    cases.reply('point', ['GEOADD @k 13.361389 38.115556 m'], 'GEOPOS @k m')
    cases.reply('encoding', ['RPUSH @k x'], 'OBJECT ENCODING @k', 24)
    cases.reply('shared_integer', ['SET @k 1'], 'OBJECT REFCOUNT @k')
    cases.reply('long_scan', [f'HSET @k a {"x" * 70} b 2 c 3'], 'HSCAN @k 0 COUNT 1')
    group = 'XGROUP CREATE @k g 0 ENTRIESREAD 0'
    cases.reply('activity', ['XADD @k 1 f v', group, 'XGROUP CREATECONSUMER @k g c'], 'XINFO CONSUMERS @k g')
    gap = ['XADD @k 1 f v', 'XADD @k 2 f v', group, 'XDEL @k 1', 'XSETID @k 2 ENTRIESADDED 1000000']
    cases.reply('gap', gap, 'XINFO GROUPS @k')
    cases.reply('lag', gap, 'XINFO GROUPS @k')
    cases.reply('long_element', [], ['RESTORE', 'case:long_element:k', 0, payload(b'\1\1' + long_string(16))], 1)


def main(server: str, out: Path) -> None:
    port = free_port()
    with tempfile.TemporaryDirectory(dir=out) as work:
        data = Path(work) / 'dialect'
        node = subprocess.Popen([server, 'serve', '--node', '1', '--data', data / 'n1', '--client', f'127.0.0.1:{port}',
                                 '--cluster', f'1=127.0.0.1:{free_port()}', '--shards', '1', '--groups', '1'])
        try:
            subprocess.run([server, 'status', '--wait', '30s', '--target', f'127.0.0.1:{port}'], check=True)
            time.sleep(3)  # the cluster agrees on its level and on the time
            cases = Cases(port)
            for make in (strings, streams, payloads, replies):
                make(cases)
        finally:
            node.kill()
            node.wait()
        pack(data, out)
        save_answers(cases.asked, 'dialect', out)


if __name__ == '__main__':
    main(sys.argv[1], Path(sys.argv[2]))
