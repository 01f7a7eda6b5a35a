"""Times the same test of a Sentinel failover in the simulator and on processes of Redis.

    python sentinel_failover.py /path/to/redis-server

The test starts three servers and three sentinels, writes, kills the primary, writes to the new one, reads both values and
ends all six. Both sides have the same timeouts, and sentinels that know all machines from the start. It needs Linux, redis-py
and dovetail-db. CPU times include all child processes.
"""

from __future__ import annotations

import resource
import socket
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import redis

from dovetail_db.simulator import Simulation

sys.path.append(str(Path(__file__).resolve().parents[2] / "server/python/examples"))
from redis_processes import Machine, RedisGroup

ROUNDS = 5


class Times(NamedTuple):
    """In milliseconds."""

    wall: float
    python: float
    children: float

    def __str__(self) -> str:
        return f"{self.wall:7.1f} ms (CPU: {self.python:5.1f} ms in Python, {self.children:5.1f} ms in children)"


def tries_to_write(client: redis.Redis) -> bool:
    try:
        return bool(client.set("after", 2))
    except redis.ConnectionError:
        return False


def fail_over(group: Any, kill: Callable[[Any], None]) -> None:
    client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster")
    old = group.wait_for_primary()
    client.set("before", 1)
    while client.wait(2, timeout=1000) != 2:
        pass

    kill(old)
    while not tries_to_write(client):
        time.sleep(0.1)

    assert client.mget("before", "after") == [b"1", b"2"]
    client.close()


def in_simulator(seed: int) -> None:
    with Simulation(seed) as sim:
        fail_over(sim.add_group("async", sentinels=3), sim.kill)


def on_redis(program: str) -> None:
    with ExitStack() as ports:
        listeners = [ports.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(6)]
        machines = [Machine(listener.getsockname()) for listener in listeners]

    with ExitStack() as cleanup:
        group = RedisGroup(cleanup, program, machines)
        fail_over(group, group.kill)


def read_clocks() -> list[float]:
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    children = ended.ru_utime + ended.ru_stime

    # The simulator's process serves all rounds, so `getrusage` does not count it yet.
    for pid in Path("/proc/thread-self/children").read_text().split():
        children += int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
    return [time.perf_counter(), time.process_time(), children]


def measure(test: Callable[[Any], None], argument: object) -> Times:
    before = read_clocks()
    test(argument)
    return Times(*((end - start) * 1000 for start, end in zip(before, read_clocks())))


def main(program: str) -> None:
    simulated, real = [], []
    for seed in range(ROUNDS):
        simulated.append(measure(in_simulator, seed))
        real.append(measure(on_redis, program))
        print(f"round {seed + 1}  simulator {simulated[-1]}  Redis {real[-1]}", flush=True)

    ours, theirs = (Times(*map(statistics.median, zip(*rounds))) for rounds in (simulated, real))
    print(f"median   simulator {ours}  Redis {theirs}")
    print(f"The simulator is {theirs.wall / ours.wall:.0f} times faster. Its first round includes the start of its process.")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
