"""Programs that use Redis's types and commands themselves."""

import redis
import redis.asyncio
from harness import URL, run


def redis_py():
    """Locks, transactions and channels."""
    client = redis.from_url(URL, decode_responses=True)
    lock, other = client.lock("job", timeout=30), client.lock("job", timeout=30, blocking=False)
    assert lock.acquire() and not other.acquire()
    assert lock.extend(10) and lock.owned()
    lock.release()
    assert other.acquire()
    other.release()
    with client.pipeline() as pipeline:
        assert pipeline.set("n", 1, ex=100).incr("n").get("n").execute() == [True, 2, "2"]
    calls = []

    def add_one(pipeline):
        before = int(pipeline.get("n"))
        if not calls:
            client.set("n", 10)
        calls.append(before)
        pipeline.multi()
        pipeline.set("n", before + 1)

    client.transaction(add_one, "n")
    assert client.get("n") == "11" and calls == [2, 10]
    double = client.register_script("return redis.call('get', KEYS[1]) * ARGV[1]")
    assert double(keys=["n"], args=[2]) == 22
    listener = client.pubsub()
    listener.subscribe("news")
    listener.psubscribe("n*")
    kinds = [listener.get_message(timeout=10)["type"] for _ in range(2)]
    assert kinds == ["subscribe", "psubscribe"], kinds
    assert client.publish("news", "hello") == 2
    heard = sorted((message["type"], message["data"]) for message in (listener.get_message(timeout=10) for _ in range(2)))
    assert heard == [("message", "hello"), ("pmessage", "hello")], heard


def strings():
    client = redis.from_url(URL, decode_responses=True)
    assert client.set("visits", 1) and client.incrby("visits", 2) == 3 and client.mget("visits", "none") == ["3", None]
    assert client.expire("visits", 1000) and 0 < client.ttl("visits") <= 1000
    assert client.set("page", "text", ex=1000) and client.get("page") == "text" and client.ttl("page") > 0
    assert client.pipeline(transaction=False).set("sum", 1).incrbyfloat("sum", 0.5).execute() == [True, 1.5]
    assert client.set("mutex", 1, nx=True) and not client.set("mutex", 2, nx=True) and client.delete("mutex") == 1


async def strings_with_asyncio():
    async with redis.asyncio.from_url(URL) as client:
        assert await client.set("awaited", 1) and await client.get("awaited") == b"1"


def collections():
    """An object, a queue, tags and a leaderboard, in both protocols."""
    for protocol in (2, 3):
        client = redis.from_url(URL, decode_responses=True, protocol=protocol)
        user = {"name": "alice", "age": "30"}
        assert client.hset("user", mapping=user) == 2 and client.hgetall("user") == user
        assert client.lpush("jobs", "first", "second") == 2 and list(client.brpop("jobs")) == ["jobs", "first"]
        assert client.sadd("tags", "a", "b", "a") == 2 and client.sismember("tags", "a")
        assert client.smembers("tags") == {"a", "b"}
        for player, points in [("alice", 3), ("bob", 5), ("alice", 4.5)]:
            client.zincrby("board", points, player)
        assert list(map(tuple, client.zrevrange("board", 0, -1, withscores=True))) == [("alice", 7.5), ("bob", 5)]
        assert client.delete("user", "jobs", "tags", "board") == 4


def stream():
    client = redis.from_url(URL, decode_responses=True, protocol=2)
    client.xgroup_create("orders", "packers", mkstream=True)
    order = client.xadd("orders", {"item": "tea"})
    assert client.xreadgroup("packers", "one", {"orders": ">"}) == [["orders", [(order, {"item": "tea"})]]]
    assert client.xpending("orders", "packers")["pending"] == 1 and client.xack("orders", "packers", order) == 1


def walrus():
    """Containers, and models with their indexes."""
    import walrus

    database = walrus.Database.from_url(URL)
    table, queue, array = database.Hash("table"), database.List("queue"), database.Array("array")
    table.update(a=1)
    queue.extend(["x", "y"])
    array.extend(["p", "q"])
    assert (table.as_dict(), queue.popleft(), array.pop()) == ({b"a": b"1"}, b"x", b"q")

    class Person(walrus.Model):
        __database__ = database
        name = walrus.TextField(primary_key=True)
        age = walrus.IntegerField(index=True)

    for name, age in [("alice", 30), ("bob", 20), ("carol", 40)]:
        Person.create(name=name, age=age)
    assert [person.name for person in Person.query(Person.age > 25, order_by=Person.age.desc())] == ["carol", "alice"]


def pottery():
    from pottery import RedisCounter, RedisDict

    client = redis.from_url(URL)
    assert dict(RedisDict({"a": [1]}, redis=client, key="dict")) == {"a": [1]}
    assert RedisCounter("banana", redis=client, key="letters").most_common(1) == [("a", 3)]


def cluster_client():
    # A program that wants a cluster finds one, whatever its nodes pass on.
    cluster = redis.RedisCluster.from_url(URL, decode_responses=True)
    assert cluster.mset_nonatomic({f"key:{n}": n for n in range(20)}) and cluster.get("key:7") == "7"


run(globals())
