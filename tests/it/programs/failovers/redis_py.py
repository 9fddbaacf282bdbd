"""redis-py: a write, then a transaction with a script."""

from common import NAME, connect, produce, report

client = connect()
push = client.register_script("return redis.call('rpush', KEYS[1], ARGV[1])")


def write(number: int) -> None:
    client.rpush(f"{NAME}:plain", number)
    transaction = client.pipeline().rpush(f"{NAME}:first", number)
    push([f"{NAME}:second"], [number], transaction).execute()
    report("done", number)


produce(write)
