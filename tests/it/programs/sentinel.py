"""redis-py with Sentinel settings, and as a cluster client. Run with the password, the Sentinel ports and the client ports.

For each line of its input it writes through both clients, and prints the port of the Sentinel client's node.
"""

import sys
import time

import redis

password, sentinels, clients = sys.argv[1], sys.argv[2].split(","), sys.argv[3].split(",")
sentinel = redis.Sentinel([("127.0.0.1", int(port)) for port in sentinels])
master = sentinel.master_for("shop", password=password)
cluster = redis.RedisCluster("127.0.0.1", int(clients[0]), password=password)


def write(client):
    """Only a lost connection may fail a command. A write in doubt is no failure either."""
    while True:
        try:
            return client.set("python", "1")
        except (redis.ConnectionError, redis.exceptions.RedisClusterException):
            time.sleep(0.05)
        except redis.ResponseError as error:
            if "TIMEOUT" not in str(error):
                raise


for _ in sys.stdin:
    write(master)
    write(cluster)
    print("at", master.info("server")["tcp_port"], flush=True)
