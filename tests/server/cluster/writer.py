"""redis-py writes to a cluster while slots move and primaries change. Argument: the port of a node.

It stops when the key `stop` exists, and then reads everything again.
"""

import sys
import time

from redis.cluster import RedisCluster
from redis.exceptions import RedisError

KEYS = 100
WRITES_PER_ROUND = 10


def keep_trying(action):
    """A failover takes some seconds, in which writes fail."""
    while True:
        try:
            return action()
        except (RedisError, OSError):
            time.sleep(0.05)


def main():
    port = int(sys.argv[1])
    cluster = keep_trying(lambda: RedisCluster(host="127.0.0.1", port=port, socket_timeout=5))
    written = {}
    number = 0
    while not keep_trying(lambda: cluster.exists("stop")):
        for _ in range(WRITES_PER_ROUND):
            number += 1
            key = f"py:{number % KEYS}"
            keep_trying(lambda: cluster.set(key, number))
            written[key] = number
        if number == WRITES_PER_ROUND:
            print("writing", flush=True)
    for key, value in written.items():
        found = keep_trying(lambda: cluster.get(key))
        assert found == str(value).encode(), f"{key}: {found} instead of {value}"
    pairs = {f"{{py}}:{index}": index for index in range(10)}
    cluster.mset(pairs)
    assert cluster.mget(list(pairs)) == [str(index).encode() for index in range(10)]
    with cluster.pipeline() as pipeline:
        for index in range(100):
            pipeline.set(f"py:pipe:{index}", index)
        assert all(pipeline.execute())
    print(f"all is well after {number} writes", flush=True)


main()
