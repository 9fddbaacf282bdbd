#!/usr/bin/env python3
"""Makes the small archives of a release: make.py SERVER LEVEL OUT

One node is filled, is backed up, takes a checkpoint, is filled again and is killed. So the data directory has a
snapshot and a log behind it. Beside each archive go the release's replies to commands that read all of it.
"""
import json
import lzma
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

FAR = 4102444800000  # the year 2100
MIB = 1 << 20


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(('127.0.0.1', port), 60)
        self.file = self.socket.makefile('rb')

    def send(self, *words: object) -> None:
        args = [str(word).encode('latin-1') for word in words]
        self.socket.sendall(b'*%d\r\n' % len(args) + b''.join(b'$%d\r\n%s\r\n' % (len(arg), arg) for arg in args))

    def read(self) -> Any:
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2].decode('latin-1')
        if kind == b'$':
            return None if int(rest) < 0 else self.file.read(int(rest) + 2)[:-2].decode('latin-1')
        if kind == b'*':
            return None if int(rest) < 0 else [self.read() for _ in range(int(rest))]
        return int(rest) if kind == b':' else RuntimeError(rest) if kind != b'+' else rest

    def attempt(self, *words: object) -> Any:
        self.send(*words)
        return self.read()

    def __call__(self, *words: object) -> Any:
        reply = self.attempt(*words)
        if isinstance(reply, RuntimeError):
            raise reply
        return reply


def strings(redis: Client, part: int) -> None:
    for number in range(40):
        redis('SET', f'key:{number * part}', f'\0\xff value {part} ' * number)
    redis('MSET', '{pair}:a', part, '{pair}:b', -part)
    redis('INCRBY', 'counter', 7)
    redis('APPEND', 'text', f'part {part};')
    redis('DEL', f'key:{4 * part}')


def types(redis: Client, part: int) -> None:
    for db, size in ((3, 4), (0, 4), (0, 200)):  # in one entry of the store, and in parts
        redis('SELECT', db)
        members = [f'm{number * part}' for number in range(size)]
        redis('HSET', f'hash:{size}', *[word for member in members for word in (member, part)])
        redis('HDEL', f'hash:{size}', members[1])
        redis('RPUSH', f'list:{size}', *members)
        redis('LPOP', f'list:{size}', 2)
        redis('SADD', f'set:{size}', *members)
        redis('SPOP', f'set:{size}', 2)  # a replay must choose the same members
        redis('ZADD', f'zset:{size}', *[word for rank, member in enumerate(members) for word in (rank / 4, member)])
        redis('ZPOPMIN', f'zset:{size}')
        redis('PFADD', f'hll:{size}', *members)
        ids = [redis('XADD', f'stream:{size}', '*', 'field', member) for member in members]
        if part == 1:
            redis('XGROUP', 'CREATE', f'stream:{size}', 'workers', 0)
        redis('XREADGROUP', 'GROUP', 'workers', f'worker{part}', 'COUNT', 3, 'STREAMS', f'stream:{size}', '>')
        redis('XACK', f'stream:{size}', 'workers', ids[0])
        redis('PEXPIREAT', f'zset:{size}', FAR + part)
    redis('GEOADD', 'geo', 13.4 * part, 52.5, f'place{part}')
    redis('SETBIT', 'bits', 100 + part, 1)
    redis('INCRBYFLOAT', 'float', 0.1)
    redis('SET', f'lasts:{part}', 'long', 'EX', 2_000_000_000)
    redis('SET', f'expired:{part}', 'at once', 'PX', 1)
    redis('SUNIONSTORE', f'union:{part}', 'set:4', 'set:200')
    redis('SORT', 'set:200', 'ALPHA', 'LIMIT', 0, 5, 'STORE', f'sorted:{part}')
    redis('COPY', 'hash:200', f'copy:{part}')
    redis('EVAL', "return redis.call('rpush', KEYS[1], redis.call('time')[1])", 1, 'scripted')
    redis('FUNCTION', 'LOAD', f"#!lua name=library{part}\nredis.register_function('function{part}', function() return {part} end)")


def fields_and_long_strings(redis: Client, part: int) -> None:
    for size in (4, 200):
        fields = [f'f{number}' for number in range(size)]
        redis('HSET', f'timed:{size}', *[word for field in fields[::part] for word in (field, part)])
        redis('HPEXPIREAT', f'timed:{size}', FAR + part, 'FIELDS', len(fields[part::3]), *fields[part::3])
    redis('HSETEX', 'timed:4', 'EX', 2_000_000_000, 'FIELDS', 1, f'lasts{part}', 'long')
    redis('SETRANGE', 'large:sparse', 9 * MIB * part, f'part {part}')
    redis('XDELEX', 'stream:200', 'DELREF', 'IDS', 1, redis('XRANGE', 'stream:200', '-', '+', 'COUNT', 2)[1][0])


def transaction(redis: Client, *commands: list[Any]) -> Any:
    for command in (['MULTI'], *commands):
        redis(*command)
    return redis('EXEC')


def watches_and_waiters(redis: Client, other: Client) -> None:
    for key, is_touched in (('watched:kept', False), ('watched:touched', True)):
        redis('WATCH', key)
        if is_touched:
            other('SET', key, 'by another client')
        transaction(redis, ['SET', key, 'by the transaction'])
    other.send('BLMOVE', 'awaited', 'moved', 'LEFT', 'RIGHT', 0)
    time.sleep(.3)
    redis('RPUSH', 'awaited', 'first', 'second')
    other.read()


def large_values(redis: Client) -> None:
    """Values of 33 MiB and more, which take no room once packed."""
    for number in range(33):
        redis('RPUSH', 'large:list', str(number % 10) * MIB)
        redis('XADD', 'large:stream', f'{number + 1}-0', 'field', 'x' * MIB)
    redis('XGROUP', 'CREATE', 'large:stream', 'workers', 0)


def beyond_the_limit_on_replies(redis: Client) -> None:
    """Level 2 cuts a reply at 32 MiB while it applies the entry. Some of these then change nothing, and some do."""
    for number in range(3):
        redis('SETRANGE', f'large:string{number}', 12 * MIB, 'x')
    redis.attempt('LPOP', 'large:list', 33)
    redis.attempt('LMPOP', 1, 'large:list', 'RIGHT', 'COUNT', 33)
    redis.attempt('XREADGROUP', 'GROUP', 'workers', 'worker', 'STREAMS', 'large:stream', '>')
    transaction(redis, ['GET', 'large:string0'], ['GET', 'large:string1'], ['RPOP', 'large:list', 10], ['INCR', 'after'])
    transaction(redis, ['LRANGE', 'large:list', 0, -1], ['RENAME', 'large:list', 'large:renamed'])
    transaction(redis, *[['GETDEL', f'large:string{number}'] for number in range(3)], ['INCR', 'after'])


def beyond_one_entry(redis: Client) -> None:
    """Level 3 stages a large request in several entries, and cuts no reply at 32 MiB."""
    redis('SET', 'large:staged', '0123456789abcdefg' * MIB)
    redis('SETRANGE', 'large:string0', 17 * MIB, 'x')
    transaction(redis, ['GET', 'large:staged'], ['GETDEL', 'large:string0'], ['INCR', 'after'])


def answers(redis: Client, level: int, parts: int) -> list[Any]:
    asked: list[Any] = []

    def ask(*words: object) -> Any:
        asked.append([[str(word) for word in words], redis(*words)])
        return asked[-1][1]

    for db in (3, 0) if level > 1 else (0,):
        ask('SELECT', db)
        cursor, keys = redis('SCAN', 0, 'COUNT', 10000)
        while cursor != '0':
            cursor, more = redis('SCAN', cursor, 'COUNT', 10000)
            keys += more
        ask('EXISTS', *sorted(keys), 'key:4', 'key:8', 'expired:1', 'expired:2', *[f'large:string{number}' for number in range(3)])
        for key in sorted(keys):
            kind = ask('TYPE', key)
            if level > 1:
                ask('PEXPIRETIME', key)
            if kind == 'stream':
                ask('XLEN', key)
                ask('XPENDING', key, 'workers')
            if level > 2 and kind == 'hash':
                ask('HPEXPIRETIME', key, 'FIELDS', redis('HLEN', key), *sorted(redis('HKEYS', key)))
            if level > 2 and key.startswith('large:'):
                ask('DIGEST', key)
            elif key.startswith('large:'):
                ask({'list': 'LLEN', 'stream': 'XLEN', 'string': 'STRLEN'}[kind], key)
            elif kind == 'hash':
                ask('HLEN', key)
                ask('HMGET', key, *sorted(redis('HKEYS', key)))
            elif kind == 'set':
                ask('SORT_RO', key, 'ALPHA')
            elif key.startswith('hll:'):
                ask('PFCOUNT', key)
            else:
                ask(*{'string': ['GET', key], 'list': ['LRANGE', key, 0, -1], 'stream': ['XRANGE', key, '-', '+'],
                      'zset': ['ZRANGE', key, 0, -1, 'WITHSCORES']}[kind])
    for part in range(1, parts + 1) if level > 1 else ():
        ask('FCALL', f'function{part}', 0)
    return asked


def free_port() -> int:
    with socket.create_server(('127.0.0.1', 0)) as listener:
        return int(listener.getsockname()[1])


def pack(folder: Path, out: Path) -> None:
    """Packs a folder. Its blocks of zeros become holes, which a test need not decompress."""
    for file in folder.rglob('*'):
        if file.name == 'LOCK':
            file.unlink()
        elif file.suffix == '.log':
            subprocess.run(['fallocate', '--dig-holes', file], check=True)
    flags = ['--format=gnu', '--sparse', '--owner=0', '--group=0', '-cJf']
    subprocess.run(['tar', *flags, out / f'{folder.name}.txz', '-C', folder.parent, folder.name], check=True)


def save_answers(asked: list[Any], name: str, out: Path) -> None:
    (out / f'{name}.json.xz').write_bytes(lzma.compress(json.dumps(asked).encode()))


def make(server: str, level: int, out: Path, work: Path) -> None:
    port = free_port()

    def tool(*words: str | Path) -> None:
        subprocess.run([server, *words, '--target', f'127.0.0.1:{port}'], check=True, stdout=subprocess.DEVNULL)

    node = subprocess.Popen([server, 'serve', '--node', '1', '--data', work / 'killed/n1', '--client', f'127.0.0.1:{port}',
                             '--cluster', f'1=127.0.0.1:{free_port()}', '--shards', '1', '--groups', '1'])
    held = {}
    try:
        tool('status', '--wait', '30s')
        time.sleep(3)  # the cluster agrees on its level and on the time
        redis = Client(port)
        for part in (1, 2):
            strings(redis, part)
            if level > 1:
                types(redis, part)
            if level > 2:
                fields_and_long_strings(redis, part)
            if part == 1:
                tool('backup', '--out', work / 'backup')
                held['backup'] = answers(redis, level, 1)
                if level == 2:
                    large_values(redis)
                tool('snapshot', 'take', '--wait', '60s')
        if level > 1:
            watches_and_waiters(redis, Client(port))
            (beyond_the_limit_on_replies if level == 2 else beyond_one_entry)(redis)
        held['killed'] = answers(redis, level, 2)
    finally:
        node.kill()
        node.wait()
    for name, asked in held.items():
        pack(work / name, out)
        save_answers(asked, name, out)


def main(server: str, level: int, out: Path) -> None:
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=out) as work:
        make(server, level, out, Path(work))


if __name__ == '__main__':
    main(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3]))
