"""valkey-glide writes to a cluster while slots move and primaries change. Argument: the port of a node.

It stops when the key `stop` exists, and then reads everything again.
"""

import asyncio
import sys

from glide import ClusterBatch, GlideClusterClient, GlideClusterClientConfiguration, GlideError, NodeAddress

KEYS = 100
WRITES_PER_ROUND = 10


async def keep_trying(action):
    """A failover takes some seconds, in which writes fail."""
    while True:
        try:
            return await action()
        except GlideError:
            await asyncio.sleep(0.05)


async def main():
    seed = NodeAddress("127.0.0.1", int(sys.argv[1]))
    config = GlideClusterClientConfiguration([seed], request_timeout=5000)
    cluster = await keep_trying(lambda: GlideClusterClient.create(config))
    written = {}
    number = 0
    while not await keep_trying(lambda: cluster.exists(["stop"])):
        for _ in range(WRITES_PER_ROUND):
            number += 1
            key = f"glide:{number % KEYS}"
            await keep_trying(lambda: cluster.set(key, str(number)))
            written[key] = number
        if number == WRITES_PER_ROUND:
            print("writing", flush=True)
    for key, value in written.items():
        found = await keep_trying(lambda: cluster.get(key))
        assert found == str(value).encode(), f"{key}: {found} instead of {value}"
    # The client sends each node its part of the keys.
    pairs = {f"glide:many:{index}": str(index) for index in range(100)}
    await cluster.mset(pairs)
    assert await cluster.mget(list(pairs)) == [value.encode() for value in pairs.values()]
    batch = ClusterBatch(is_atomic=False)
    for index in range(100):
        batch.set(f"glide:batch:{index}", str(index))
    assert await cluster.exec(batch, raise_on_error=True) == ["OK"] * 100
    await cluster.close()
    print(f"all is well after {number} writes", flush=True)


asyncio.run(main())
