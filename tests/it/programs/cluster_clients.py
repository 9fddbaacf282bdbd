"""Cluster clients count, scan, load a function and subscribe at each master."""

import os

import glide
from harness import PORT, run
from redis.cluster import RedisCluster

MASTERS = int(os.environ["MASTERS"])
KEYS = sorted(f"key:{number}".encode() for number in range(200))
LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function(keys) return redis.call('get', keys[1]) end)"
WRITTEN = "__keyevent@0__:set"
# The events of a group keep their order. A subscriber has heard all of WRITTEN when the keys' later events have come.
APPENDED = "__keyevent@0__:append"


class Events:
    """The keys that were heard on each channel."""

    def __init__(self):
        self.keys = {WRITTEN: [], APPENDED: []}

    def add(self, channel, key):
        self.keys[channel.decode()].append(key)

    def are_complete(self):
        return set(self.keys[APPENDED]) == set(KEYS)

    def assert_each_once(self):
        assert sorted(self.keys[WRITTEN]) == KEYS, self.keys


def redis_py():
    client = RedisCluster("127.0.0.1", PORT)
    client.flushall()
    subscribers = [client.pubsub(node) for node in client.get_primaries()]
    assert len(subscribers) == MASTERS
    for subscriber in subscribers:
        for channel in (WRITTEN, APPENDED):
            subscriber.subscribe(channel)
            assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    for write in (client.set, client.append):
        for key in KEYS:
            write(key, "x")

    assert client.dbsize(target_nodes=client.PRIMARIES) == len(KEYS)
    assert sorted(client.keys(target_nodes=client.PRIMARIES)) == KEYS
    assert (found := sorted(client.scan_iter())) == KEYS, found
    client.function_load(LIBRARY.format("redis_py"))
    for key in KEYS:
        assert client.fcall("redis_py", 1, key) == b"xx"

    events = Events()
    while not events.are_complete():
        for subscriber in subscribers:
            while message := subscriber.get_message(timeout=0.01):
                events.add(message["channel"], message["data"])
    events.assert_each_once()


async def valkey_glide():
    settings = {"request_timeout": 20_000}
    nodes = [glide.NodeAddress("127.0.0.1", PORT)]
    client = await glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(nodes, **settings))
    await client.flushall()
    # Its cluster client subscribes to a channel at only one node, so each master gets a plain client.
    subscribers = []
    for address in await client.echo("", glide.AllPrimaries()):
        host, port = address.decode().split(":")
        master = glide.GlideClientConfiguration([glide.NodeAddress(host, int(port))], **settings)
        subscribers.append(await glide.GlideClient.create(master))
        await subscribers[-1].subscribe({WRITTEN, APPENDED})
    assert len(subscribers) == MASTERS
    for write in (client.set, client.append):
        for key in KEYS:
            await write(key, "x")

    assert await client.dbsize() == len(KEYS)
    cursor, found = glide.ClusterScanCursor(), []
    while not cursor.is_finished():
        cursor, keys = await client.scan(cursor)
        found += keys
    assert sorted(found) == KEYS, found
    await client.function_load(LIBRARY.format("valkey_glide"))
    for key in KEYS:
        assert await client.fcall("valkey_glide", [key]) == b"xx"

    events = Events()
    while not events.are_complete():
        for subscriber in subscribers:
            await subscriber.ping()
            while message := subscriber.try_get_pubsub_message():
                events.add(message.channel, message.message)
    events.assert_each_once()


run(globals())
