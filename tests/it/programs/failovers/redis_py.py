"""redis-py: a write, then a transaction with a script."""

from redis.cluster import ClusterNode, RedisCluster

from common import ADDRESSES, NAME, USES_CLUSTER, connect, produce, report

client = RedisCluster(startup_nodes=[ClusterNode(*address) for address in ADDRESSES]) if USES_CLUSTER else connect()
push = client.register_script("return redis.call('rpush', KEYS[1], ARGV[1])")


def write(number: int) -> None:
    client.rpush(f"{{{NAME}}}:plain", number)
    transaction = client.pipeline(transaction=True).rpush(f"{{{NAME}}}:first", number)
    if USES_CLUSTER:  # its transactions take no scripts
        transaction.rpush(f"{{{NAME}}}:second", number).execute()
    else:
        push([f"{{{NAME}}}:second"], [number], transaction).execute()
    report("done", number)


produce(write)
