"""Counts visits with redis-py, and follows a failover. See docs/operations/failover-clients.md."""

import threading
import time

from redis import RedisError, Sentinel


class Members(Sentinel):  # type: ignore[misc, unused-ignore]
    """Without the lock, threads that look for the primary at the same time overwrite each other's sentinels."""

    lock = threading.Lock()

    def discover_master(self, service_name: str) -> tuple[str, int]:
        with self.lock:
            host, port = super().discover_master(service_name)
            return host, port


members = Members(
    [("127.0.0.1", 7001), ("127.0.0.1", 7002), ("127.0.0.1", 7003)],
    sentinel_kwargs={
        "retry": None,  # Ask the next member instead of retrying a dead one.
        "socket_timeout": 1,  # frozen host
    },
    socket_timeout=1,  # frozen host
)
primary = members.master_for("mymaster")


def work(worker: int) -> None:
    while True:
        try:
            print(f"{worker} ok {primary.get('visits')} {primary.incr('visits')}\n", end="")
        except RedisError as error:
            print(f"{worker} failed {error}\n", end="")
        time.sleep(0.25)


for worker in range(3):
    threading.Thread(target=work, args=[worker]).start()
