"""redis-py logs in, with and without TLS. Run by mod.rs: a port, the file of an authority, a password."""

import socket
import ssl
import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

port, ca, password = int(sys.argv[1]), sys.argv[2], sys.argv[3]
for tls in ({}, {"ssl": True, "ssl_ca_certs": ca}):
    for protocol in (2, 3):
        client = redis.Redis(port=port, protocol=protocol, password=password, **tls)
        assert client.set("py:key", "x" * 100_000) is True
        assert len(client.get("py:key")) == 100_000
        for wrong in (None, "wrong"):
            try:
                retry = Retry(NoBackoff(), 0)
                redis.Redis(port=port, protocol=protocol, password=wrong, retry=retry, **tls).get("py:key")
                raise SystemExit(f"{wrong} was let in")
            except redis.AuthenticationError as error:
                print(error)

# A connection that the server closes ends as TLS wants it: else this read would raise an error.
context = ssl.create_default_context(cafile=ca)
with (
    socket.create_connection(("localhost", port)) as plain,
    context.wrap_socket(plain, server_hostname="localhost", suppress_ragged_eofs=False) as client,
):
    client.sendall(b"QUIT\r\n")
    answer = b""
    while part := client.recv(100):
        answer += part
    assert answer == b"+OK\r\n", answer
print("all good")
