"""Counts visits through the proxy in haproxy.cfg, with a client that knows nothing of Sentinel."""

import threading
import time

from redis import Redis, RedisError

primary = Redis.from_url("redis://127.0.0.1:6379")


def work(worker: int) -> None:
    while True:
        try:
            print(f"{worker} ok {primary.get('visits')!r} {primary.incr('visits')}\n", end="")
        except RedisError as error:
            print(f"{worker} failed {error}\n", end="")
        time.sleep(0.25)


for worker in range(3):
    threading.Thread(target=work, args=[worker]).start()
