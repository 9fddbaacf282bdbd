"""valkey-glide: a write, then a transaction."""

import asyncio

import glide
from common import ADDRESSES, DATABASE, NAME, USES_CLUSTER, produce, report

nodes = [glide.NodeAddress(*address) for address in ADDRESSES]
# A busy machine can exceed the default of 250 ms without any failure.
TIMEOUT_MS = 5000
runner = asyncio.Runner()
if USES_CLUSTER:
    client = runner.run(glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(nodes, request_timeout=TIMEOUT_MS)))
else:
    client = runner.run(glide.GlideClient.create(glide.GlideClientConfiguration(nodes, database_id=DATABASE, request_timeout=TIMEOUT_MS)))


async def write(number: int) -> None:
    items = [str(number)]
    await client.rpush(f"{{{NAME}}}:plain", items)
    transaction = (glide.ClusterBatch if USES_CLUSTER else glide.Batch)(is_atomic=True)
    await client.exec(transaction.rpush(f"{{{NAME}}}:first", items).rpush(f"{{{NAME}}}:second", items), raise_on_error=True)
    report("done", number)


produce(lambda number: runner.run(write(number)))
