"""redis-py continues to work after a failover. Arguments: the name of the primary, then the ports of the sentinels."""

import sys
import time

from redis.exceptions import ConnectionError, ReadOnlyError, ResponseError, TimeoutError
from redis.sentinel import Sentinel

NAME, PORTS = sys.argv[1], [int(port) for port in sys.argv[2:]]
PAUSE, PATIENCE = 0.01, 30


def until(what, attempt):
    """Repeats the attempt until it succeeds. Ignores connection errors and replies of servers that are no longer primary."""
    deadline = time.monotonic() + PATIENCE
    failure = None
    while time.monotonic() < deadline:
        try:
            if (found := attempt()) is not None:
                return found
        except (ConnectionError, TimeoutError, ReadOnlyError, ResponseError) as error:
            failure = error
        time.sleep(PAUSE)
    raise AssertionError(f"no {what}: {failure!r}")


def main():
    sentinel = Sentinel([("127.0.0.1", port) for port in PORTS], socket_timeout=1)
    primary, replica = sentinel.master_for(NAME), sentinel.slave_for(NAME)
    first = sentinel.discover_master(NAME)
    news = sentinel.sentinels[0].pubsub(ignore_subscribe_messages=True)
    news.subscribe("+switch-master")
    until("write", lambda: primary.set("python", "before") or None)

    message = until("news", lambda: news.get_message(timeout=0.1))
    words = message["data"].decode().split()
    assert words[0] == NAME and (words[1], int(words[2])) == first, message
    new = sentinel.discover_master(NAME)
    assert new != first and (words[3], int(words[4])) == new, (message, new)
    until("write after the failover", lambda: primary.set("python", "after") or None)
    until("copy", lambda: replica.get("python") == b"after" or None)
    until("list without the dead one", lambda: first not in sentinel.discover_slaves(NAME) or None)


main()
print("all is well")
