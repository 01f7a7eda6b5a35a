"""The Python API of the simulator, with unchanged redis-py."""

from __future__ import annotations

import asyncio
import gc
import ipaddress
import os
import pickle
import posix
import random
import select
import signal
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from time import sleep
from types import ModuleType
from typing import Any

import pytest
import redis
import redis.asyncio
import time_machine
from redis.backoff import NoBackoff
from redis.retry import Retry

from dovetail_db import simulator
from dovetail_db.simulator import CrashError, Failure, MisuseError, Simulation, _process, explore

ONCE: dict[str, Any] = {"retry": Retry(NoBackoff(), 0), "socket_timeout": 1}


def senders(sim: Simulation, text: str) -> set[str]:
    """Returns the machines that have sent a command with `text`."""
    return {line.split()[1] for line in sim.timeline().splitlines() if " -> " in line and text in line}


def test_all_clocks_follow_the_simulation(simulation: Simulation) -> None:
    client = simulation.add_server().client()
    client.set("session", "ann", ex=3)
    monotonic, wall, now = time.monotonic(), time.time(), datetime.now(UTC)

    sleep(2)
    assert time.monotonic() - monotonic == pytest.approx(2)
    assert time.time() - wall == pytest.approx(2)
    assert datetime.now(UTC) - now == timedelta(seconds=2)
    assert pickle.loads(pickle.dumps(datetime.now(UTC))) == simulation.now

    assert client.exists("session")
    simulation.advance(timedelta(seconds=1.1))
    assert not client.exists("session")


def test_loops_that_do_not_sleep_reach_their_deadlines(simulation: Simulation) -> None:
    for step in (lambda: None, lambda: sleep(0), lambda: threading.Event().wait(0.01)):
        deadline = time.monotonic() + 0.02
        while time.monotonic() < deadline:
            step()


def test_the_wall_clock_starts_at_the_given_date() -> None:
    start = datetime(2030, 5, 6, tzinfo=UTC)
    with Simulation(start=start) as sim:
        assert sim.now == start
        server = sim.add_server()
        sim.skew_clock(server, -3600)
        assert int(sim.call(sim.default_client, server, "TIME")[0]) == start.timestamp() - 3600


def test_everything_is_restored_after_an_error() -> None:
    def state() -> list[object]:
        functions = [sleep, time.time, os.urandom, select.poll, socket.socket.connect, asyncio.new_event_loop]
        return [*functions, vars(datetime)["now"], redis.ConnectionPool.__init__, random.getstate(), gc.isenabled()]

    before = state()
    with pytest.raises(KeyError) as caught, Simulation(5):
        assert all(inside != outside for inside, outside in zip(state(), before, strict=True))
        raise KeyError

    assert state() == before
    assert "seed 5" in vars(caught.value)["__notes__"][0]


def test_a_mock_in_one_simulation_does_not_hide_a_function_from_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    application: Any = ModuleType("application")
    monkeypatch.setitem(sys.modules, "application", application)
    application.sleep = lambda seconds: None
    with Simulation():
        pass

    application.sleep = sleep
    with Simulation() as sim:
        application.sleep(0.5)
        assert sim.elapsed == 0.5


def test_time_machine_is_refused_if_it_comes_first() -> None:
    with pytest.raises(MisuseError, match="advance"), time_machine.travel(0), Simulation():
        pass


def test_random_numbers_follow_the_seed() -> None:
    def draw(seed: int) -> tuple[object, ...]:
        with Simulation(seed):
            return random.random(), uuid.uuid1(), uuid.uuid4()

    assert draw(1) == draw(1)
    assert set(draw(1)).isdisjoint(draw(2))


def test_pipelines_large_values_and_pubsub_work(simulation: Simulation) -> None:
    client: Any = simulation.add_server().client()
    large = b"x" * 1_000_000
    assert client.pipeline().set("large", large).get("large").execute() == [True, large]

    subscriber = client.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=1)["type"] == "subscribe"
    client.publish("news", "hello")
    assert subscriber.get_message(timeout=1)["data"] == b"hello"

    before = simulation.elapsed
    assert subscriber.get_message(timeout=2) is None
    assert simulation.elapsed - before == pytest.approx(2, abs=0.01)


def test_a_socket_does_not_ignore_a_shutdown(simulation: Simulation) -> None:
    server = simulation.add_server()
    with socket.create_connection(server.address) as connection:
        connection.shutdown(socket.SHUT_RDWR)
        assert select.select([connection], [], [])[0] and connection.recv(1) == b""
        with pytest.raises(BrokenPipeError):
            connection.send(b"PING\r\n")
        assert len(server.client().client_list()) == 1


def test_a_lock_waits_in_simulated_time(simulation: Simulation) -> None:
    client = simulation.add_server().client()
    assert client.lock("job", timeout=3).acquire()
    assert not client.lock("job").acquire(blocking_timeout=1)
    assert client.lock("job").acquire(blocking_timeout=5)


def test_faults_reach_the_client(simulation: Simulation) -> None:
    server, me = simulation.add_server("appendonly yes", "appendfsync always"), simulation.default_client
    client = server.client(**ONCE)
    client.set("key", 1)

    faults: list[tuple[Any, Any, type[Exception]]] = [
        (simulation.kill, simulation.restart, redis.ConnectionError),
        (simulation.cut_power, simulation.restart, redis.TimeoutError),
        (simulation.pause, simulation.resume, redis.TimeoutError),
        (simulation.isolate, lambda _: simulation.heal(), redis.TimeoutError),
    ]
    for fault, repair, error in faults:
        fault(server)
        with pytest.raises(error):
            client.get("key")
        repair(server)
        assert simulation.is_alive(server) and client.get("key") == b"1"

    connection = client.client_id()
    simulation.reset_connections(me, server)
    simulation.advance(0.01)
    assert client.client_id() != connection

    simulation.set_latency(me, server, 0.2)
    before = simulation.elapsed
    client.ping()
    assert simulation.elapsed - before == pytest.approx(0.4, abs=0.01)


def test_a_cluster_client_follows_a_failover_from_its_own_machine(simulation: Simulation) -> None:
    cluster = simulation.add_cluster()
    with simulation.add_client("ann"):
        client = cluster.client()
    client.set("key", "value")
    simulation.advance(0.1)

    shard = cluster.shard_of("key")
    assert shard
    old = shard.wait_for_primary()
    simulation.kill(old)
    shard.wait_for_failover(old)

    assert client.get("key") == b"value"
    assert senders(simulation, "") == {"ann"}


def test_a_sentinel_client_keeps_its_machine_for_later_connections(simulation: Simulation) -> None:
    group = simulation.add_group("quorum")
    with simulation.add_client("ann"):
        sentinel = redis.Sentinel(group.sentinel_addresses)

    sentinel.master_for(group.name).set("by-ann", 1)
    group.client().set("by-default", 1)
    assert senders(simulation, "by-ann") == {"ann"}
    assert senders(simulation, "by-default") == {"test"}


def test_a_client_can_serve_several_simulations() -> None:
    client = redis.Redis("233.252.0.1")

    def test(sim: Simulation) -> None:
        sim.add_server()
        assert client.incr("count") == 1

    explore(3, test)


def test_a_connection_that_outlives_its_simulation_says_so() -> None:
    with Simulation() as sim:
        client = sim.add_server().client()
        client.ping()

    with pytest.raises(MisuseError, match="has ended"):
        client.ping()


def test_a_client_that_connects_after_its_simulation_cannot_reach_a_real_server() -> None:
    with Simulation() as sim:
        group = sim.add_group(sentinels=1)
        server = group.wait_for_primary()
        client = server.client(retry=None)
        async_client = redis.asyncio.from_url(server.url)
        sentinel = redis.Sentinel(group.sentinel_addresses, sentinel_kwargs={"retry": None})

    # This comes first, so that the test itself never connects to a real address.
    assert all(ipaddress.ip_address(node.host).is_multicast for node in group.servers + group.sentinels)

    for connect in (client.ping, lambda: asyncio.run(async_client.ping()), lambda: sentinel.discover_master(group.name)):
        with pytest.raises(redis.ConnectionError):
            connect()


def test_asyncio_tasks_run_concurrently_on_their_machines(simulation: Simulation) -> None:
    server = simulation.add_server()

    async def work(name: str) -> None:
        with simulation.add_client(name):
            async with redis.asyncio.Redis(host=server.host) as client:
                await asyncio.sleep(2)
                await client.rpush("done", name)
                assert await client.blpop(["never"], timeout=1) is None

    async def main() -> None:
        await asyncio.gather(work("ann"), work("bob"))
        simulation.kill(server)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(*server.address)

    before = simulation.elapsed
    asyncio.run(main())
    assert 3 < simulation.elapsed - before < 3.5
    assert senders(simulation, "done ann") == {"ann"} and senders(simulation, "done bob") == {"bob"}


def test_an_asynchronous_check_does_not_count_as_true(simulation: Simulation) -> None:
    with closing(asyncio.sleep(0, result=False)) as check, pytest.raises(MisuseError, match="await"):
        simulation.run_until(lambda: check)


def test_a_deadlock_of_tasks_is_an_error(simulation: Simulation) -> None:
    async def main() -> None:
        await asyncio.Event().wait()

    with pytest.raises(simulator.StuckError):
        asyncio.run(main())


def test_an_event_loop_from_outside_is_refused() -> None:
    loop = asyncio.new_event_loop()
    with pytest.raises(MisuseError, match="asyncio.run"), Simulation():
        loop.run_forever()
    loop.close()


def test_real_sockets_are_not_simulated(simulation: Simulation) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        with listener.accept()[0] as accepted:
            client.sendall(b"x")
            assert select.select([accepted], [], [], 60)[0] and accepted.recv(1) == b"x"


def test_misuse_is_an_error_that_leaves_the_simulation_intact() -> None:
    with Simulation() as earlier:
        stale = earlier.add_server()

    with Simulation() as sim:
        server = sim.add_server()
        wrong: Any = "wrong"
        misuses: list[Callable[[], object]] = [
            lambda: Simulation(-1),
            lambda: Simulation(start=wrong),
            lambda: Simulation().heal(),
            lambda: Simulation().__enter__(),
            lambda: earlier.heal(),
            lambda: sim.kill(stale),
            lambda: sim.kill(wrong),
            lambda: sim.kill(sim.default_client),
            lambda: sim.restart(server),
            lambda: sim.add_group(wrong),
            lambda: sim.add_group(servers=2).client(),
            lambda: sim.skew_clock(server, wrong),
            lambda: sim.advance(wrong),
            lambda: sim.advance(-1),
            lambda: sim.advance(timedelta(days=2)),
        ]
        for misuse in misuses:
            with pytest.raises(MisuseError):
                misuse()

        with pytest.raises(simulator.ConfigError):
            sim.add_server("no-such-directive 1")
        with pytest.raises(simulator.ReplyError):
            sim.call(sim.default_client, server, "GET")
        with pytest.raises(TimeoutError):
            sim.run_until(lambda: False, timeout=0.1)
        assert sim.call(sim.default_client, server, "PING") == b"PONG"


def test_a_crash_names_the_seed_and_the_next_simulation_runs() -> None:
    with pytest.raises(CrashError, match="seed 41.*status -9"), Simulation(41) as sim:
        os.kill(_process.shared().pid, signal.SIGKILL)
        sim.add_server()

    with Simulation() as sim:
        assert sim.add_server().client().ping()


def test_a_forked_process_has_simulations_of_its_own(simulation: Simulation) -> None:
    client = simulation.add_server().client()
    client.set("owner", "parent")

    # `os.fork` is refused, but native code can fork.
    if (pid := posix.fork()) == 0:
        status = 1
        try:
            with pytest.raises(MisuseError):
                simulation.heal()
            with pytest.raises(MisuseError, match="parent process"):
                client.ping()
            with Simulation() as sim:
                assert sim.add_server().client().get("owner") is None
            status = 0
        finally:
            os._exit(status)

    assert os.waitpid(pid, 0)[1] == 0
    assert client.get("owner") == b"parent"


def test_explore_reports_the_first_failure_and_repeats_it(monkeypatch: pytest.MonkeyPatch) -> None:
    seeds = []

    async def test(sim: Simulation) -> None:
        seeds.append(sim.seed)
        sim.note("the note")
        if sim.seed >= 2:
            raise ValueError("the reason")

    with pytest.raises(Failure, match="(?s)seed 2.*the note.*the reason.*DOVETAIL_SEED=2") as first:
        explore(10, test)
    monkeypatch.setenv("DOVETAIL_SEED", "2")
    with pytest.raises(Failure) as second:
        explore(10, test)

    assert seeds == [0, 1, 2, 2, 2, 2]
    assert str(first.value) == str(second.value)


def test_explore_names_the_seed_after_a_failure_of_pytest() -> None:
    with pytest.raises(pytest.fail.Exception) as caught:
        explore([6], lambda _: pytest.fail("the reason"))
    assert "seed 6" in vars(caught.value)["__notes__"][0]
