"""Keepalive, and clients that are killed or paused."""

import asyncio
import time

import pytest
import redis
import redis.asyncio

from dovetail_db.simulator import Killed, MisuseError


def is_connected(server, client):
    return any(entry["addr"].startswith(f"{client.host}:") for entry in server.client().client_list())


def test_keepalive_ends_the_wait_of_a_subscriber(simulation):
    server = simulation.add_server()

    async def main():
        subscriber = redis.asyncio.Redis(host=server.host, socket_timeout=None, retry=None).pubsub()
        await subscriber.subscribe("news")
        await subscriber.get_message(timeout=1)

        simulation.cut_power(server)
        before = simulation.elapsed
        with pytest.raises(redis.ConnectionError):
            await subscriber.connection.read_response(push_request=True)
        assert simulation.elapsed - before == pytest.approx(45, abs=0.1)

    asyncio.run(main())


def test_the_cleanup_of_a_killed_client_does_not_reach_the_server(simulation):
    server = simulation.add_server()
    with simulation.add_client("ann") as ann:
        client = server.client()
        with client.lock("job", timeout=60):
            simulation.kill(ann)
            pytest.fail("the client is still running")

    simulation.advance(0.01)
    assert server.client().exists("job") and not is_connected(server, ann)
    with pytest.raises(MisuseError, match="killed"), ann:
        pass

    simulation.restart(ann)
    with ann:
        assert server.client().ping()
        with pytest.raises(Killed):
            client.ping()


def test_a_paused_client_loses_its_lock(simulation):
    server = simulation.add_server()
    ann, bob = simulation.add_client("ann"), simulation.add_client("bob")
    with pytest.raises(redis.exceptions.LockNotOwnedError), ann, server.client().lock("job", timeout=1):
        simulation.pause(ann)
        with bob:
            assert server.client().lock("job").acquire(blocking_timeout=2)
        simulation.resume(ann)


def test_a_client_that_is_killed_from_an_inner_block_does_not_go_on(simulation):
    with simulation.add_client("ann") as ann:
        with simulation.add_client("bob"):
            simulation.kill(ann)
            time.sleep(0.01)
        pytest.fail("the client is still running")


async def hold(client, events):
    """Holds a lock and renews it, until that fails."""
    async with client.lock("job", timeout=0.3) as lock:
        try:
            while True:
                await asyncio.sleep(0.1)
                await lock.reacquire()
        finally:
            await asyncio.sleep(0)
            events.append("cleanup")


@pytest.mark.parametrize("fault", ["kill", "cut_power"])
def test_the_tasks_of_a_killed_client_end(simulation, fault):
    server, ann, events = simulation.add_server(), simulation.add_client("ann"), []

    async def work():
        with ann:
            await hold(redis.asyncio.Redis(host=server.host), events)

    async def main():
        task = asyncio.ensure_future(work())
        await asyncio.sleep(0.55)
        getattr(simulation, fault)(ann)
        await task

    asyncio.run(main())
    assert not events and server.client().exists("job")
    assert is_connected(server, ann) == (fault == "cut_power")


def test_the_tasks_of_a_paused_client_wait(simulation):
    server, ann = simulation.add_server(), simulation.add_client("ann")

    async def main():
        with ann:
            task = asyncio.ensure_future(hold(redis.asyncio.Redis(host=server.host), []))
        await asyncio.sleep(0.55)
        assert server.client().exists("job")

        simulation.pause(ann)
        await asyncio.sleep(0.5)
        assert not task.done() and not server.client().exists("job")
        simulation.resume(ann)
        with pytest.raises(redis.exceptions.LockNotOwnedError):
            await task

    asyncio.run(main())


def test_a_client_that_is_still_paused_dies_with_its_event_loop(simulation):
    server, ann = simulation.add_server(), simulation.add_client("ann")

    async def main():
        with ann:
            task = asyncio.ensure_future(hold(redis.asyncio.Redis(host=server.host), []))
        await asyncio.sleep(0.05)
        simulation.pause(ann)
        return task

    assert asyncio.run(main()).cancelled()
    assert not simulation.is_alive(ann) and server.client().exists("job")
