"""A single server: its start, its clock, its faults and its reset."""

import asyncio
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
import redis
from freezegun import freeze_time
from redis.backoff import NoBackoff
from redis.retry import Retry

from dovetail_db import Server, ServerError
from dovetail_db._control import ConnectionLost

NEW_YEAR = datetime(2040, 1, 1, tzinfo=UTC)
NO_RETRY = Retry(NoBackoff(), 0)


def test_a_failed_start_shows_the_servers_message():
    with pytest.raises(ServerError, match="(?s)status 1.*maxmemory"):
        Server(maxmemory="plenty")


def test_a_missing_program_names_the_folder(monkeypatch, tmp_path):
    monkeypatch.setenv("DOVETAIL_BIN_DIR", str(tmp_path))
    with pytest.raises(FileNotFoundError, match=tmp_path.name):
        Server()


@pytest.mark.dovetail(maxmemory_samples=7, save=[60, 1], lazyfree_lazy_expire=True, requirepass="p@ss/ word")
def test_directives_take_effect(dovetail):
    config = redis.Redis.from_url(dovetail.url).config_get("maxmemory-samples", "save", "lazyfree-lazy-expire")
    assert config == {"maxmemory-samples": "7", "save": "60 1", "lazyfree-lazy-expire": "yes"}

    with pytest.raises(redis.AuthenticationError):
        dovetail.client(password="wrong", retry=NO_RETRY).ping()


def test_both_clients_take_options(dovetail):
    async def read():
        async with dovetail.async_client(db=3, decode_responses=True) as client:
            return await client.get("key")

    dovetail.client(db=3, ssl=False, ssl_ca_certs=None, unix_socket_path=None).set("key", "value")
    assert asyncio.run(read()) == "value"
    assert dovetail.client().get("key") is None


def test_the_clock_freezes_moves_and_resumes(dovetail):
    dovetail.clock.freeze(NEW_YEAR)
    dovetail.clock.advance(timedelta(days=1))
    dovetail.clock.advance(0.001)
    assert dovetail.client().time() == (NEW_YEAR.timestamp() + 86400, 1000)

    dovetail.clock.set(NEW_YEAR)
    assert dovetail.clock.now() == NEW_YEAR

    assert dovetail.client().blpop("nothing", 0.01) is None
    assert dovetail.clock.now() == NEW_YEAR

    dovetail.clock.resume()
    assert dovetail.client().blpop("nothing", 0.01) is None
    assert dovetail.clock.now() > NEW_YEAR


def test_a_linked_clock_moves_pythons_clock(dovetail, dovetail_clock):
    start = time.time()
    dovetail_clock.advance(90)
    assert time.time() == dovetail.client().time()[0] == start + 90

    with pytest.raises(ServerError, match="linked"):
        dovetail_clock.resume()


@pytest.fixture
def in_tokyo():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield
    time.tzset()


def test_a_linked_clock_keeps_the_time_zone(in_tokyo, dovetail_clock):
    dovetail_clock.set(NEW_YEAR)
    assert datetime.now() == datetime(2040, 1, 1, 9)


def test_misuse_is_an_error(dovetail):
    with pytest.raises(TypeError, match="requirepass"):
        Server(requirepass=None)
    with pytest.raises(ValueError, match="negative"):
        dovetail.clock.advance(-1)
    with pytest.raises(TypeError, match="timedelta"):
        dovetail.clock.advance("1h")
    with pytest.raises(TypeError, match="datetime"):
        dovetail.clock.freeze(0)
    with pytest.raises(TypeError, match="comand"):
        dovetail.faults.error(comand="GET")
    with pytest.raises(ServerError):
        dovetail.faults.error(command="NO-SUCH-COMMAND")

    dovetail.pause()
    with pytest.raises(ServerError, match="paused"):
        dovetail.clock.advance(1)


def test_filters_choose_the_requests_that_fail(dovetail):
    dovetail.faults.error(command="GET", key="a*", skip=1, times=2)

    pipeline = dovetail.client().pipeline(transaction=False)
    for key in ["a", "b", "a", "a", "a"]:
        pipeline.get(key)
    failed = [isinstance(reply, redis.ResponseError) for reply in pipeline.execute(raise_on_error=False)]
    assert failed == [False, False, True, True, False]


def test_a_fault_without_a_limit_lasts_until_it_is_cleared(dovetail):
    client = dovetail.client(retry=NO_RETRY)
    dovetail.faults.disconnect(times=None)
    for _ in range(3):
        with pytest.raises(redis.ConnectionError):
            client.incr("visits")

    dovetail.faults.clear()
    assert client.incr("visits") == 1


def test_an_outage_fails_health_checks_and_keeps_the_data(dovetail):
    client = dovetail.client()
    client.set("order", 1)

    with dovetail.faults.outage():
        for health_check in [client.ping, client.info, dovetail.client().ping]:
            with pytest.raises(redis.ConnectionError):
                health_check()
    assert client.get("order") == b"1"

    dovetail.faults.disconnect(times=None)
    with pytest.raises(redis.ConnectionError):
        client.ping()


def test_shared_clients_outlive_resets(dovetail):
    async def visit_in_six_tests():
        async with dovetail.async_client() as shared:
            for _ in range(6):
                dovetail.reset()
                assert await shared.incr("visits") == 1

    subscriber = dovetail.client().pubsub()
    subscriber.subscribe("news")
    subscriber.get_message(timeout=60)

    asyncio.run(visit_in_six_tests())
    assert dovetail.client().publish("news", "hello") == 1
    subscriber.close()


def test_a_reset_survives_a_client_in_the_middle_of_a_large_argument(dovetail):
    pid = dovetail.pid
    with socket.create_connection((dovetail.host, dovetail.port)) as connection:
        connection.sendall(b"PING\r\n*2\r\n$4\r\nECHO\r\n$1000000\r\nabc")
        assert connection.recv(100) == b"+PONG\r\n"
        dovetail.reset()
        assert dovetail.client().ping() and dovetail.pid == pid


@pytest.fixture(scope="module")
def module_client(dovetail_session):
    return dovetail_session.client()


@pytest.mark.parametrize("_run", range(2))
def test_a_client_of_a_wider_scope_sees_the_reset_server(module_client, dovetail, _run):
    assert module_client.incr("visits") == 1
    assert dovetail.client().get("visits") == b"1"


def test_a_delay_makes_a_client_time_out(dovetail):
    dovetail.faults.delay(timedelta(hours=1))
    with pytest.raises(redis.TimeoutError):
        dovetail.client(socket_timeout=0.2, retry=NO_RETRY).get("key")


def test_the_clock_works_after_the_test_has_locked_clients_out(dovetail):
    client = dovetail.client()
    client.client_kill_filter(_type="normal", skipme=True)
    dovetail.clock.freeze(NEW_YEAR)

    client.execute_command("ACL SETUSER default -@all")
    assert dovetail.clock.now() == NEW_YEAR


def test_the_clock_advances_once_although_several_replies_are_lost(dovetail, monkeypatch):
    def lose_three_replies(*args):
        reply = call(*args)
        if args[1] != "GET" and next(losses, False):
            raise ConnectionLost
        return reply

    dovetail.clock.freeze(NEW_YEAR)
    call, losses = dovetail._call, iter([True] * 3)
    monkeypatch.setattr(dovetail, "_call", lose_three_replies)

    dovetail.clock.advance(60)
    assert dovetail.clock.now() == NEW_YEAR + timedelta(seconds=60)


def test_threads_share_the_clock(dovetail):
    dovetail.clock.freeze(NEW_YEAR)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(dovetail.clock.advance, [1] * 40))
    assert dovetail.clock.now() == NEW_YEAR + timedelta(seconds=40)


def test_threads_share_a_linked_clock(dovetail_clock):
    start = dovetail_clock.now()
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(dovetail_clock.advance, [10] * 200))
    assert dovetail_clock.now() == datetime.now(UTC) == start + timedelta(seconds=2000)


def test_a_restart_keeps_the_port_the_files_and_the_clock(dovetail):
    client = dovetail.client(retry=Retry(NoBackoff(), 1))
    dovetail.clock.freeze(NEW_YEAR)
    client.set("saved", 1)
    client.save()
    client.set("unsaved", 1)

    dovetail.restart()
    assert client.keys() == [b"saved"]
    assert dovetail.clock.now() == NEW_YEAR


def lock_out(server):
    client = server.client()
    client.config_set("requirepass", "unknown")
    client.client_kill_filter(_type="normal", skipme=True)


@pytest.mark.parametrize(
    "damage",
    [Server.kill, Server.pause, Server.restart, lock_out, lambda server: server.client(retry=NO_RETRY).shutdown()],
    ids=["kill", "pause", "restart", "lock out", "shutdown"],
)
def test_a_reset_recovers_from(damage, dovetail):
    dovetail.client().set("key", 1)
    dovetail.client().save()
    dovetail.clock.freeze(NEW_YEAR)
    damage(dovetail)

    dovetail.reset()
    assert dovetail.client().dbsize() == 0
    assert dovetail.clock.now() < NEW_YEAR


def test_a_folder_of_the_user_is_neither_reset_nor_removed(tmp_path):
    with Server(dir=tmp_path) as server:
        server.client().save()
        server.restart()
        with pytest.raises(ServerError, match="dir"):
            server.reset()
    # A killed server leaves its empty lock file.
    assert [name for name in os.listdir(tmp_path) if not name.endswith(".lock")] == ["dump.rdb"]


def test_fractions_of_a_millisecond_add_up(dovetail):
    dovetail.clock.freeze()
    start = dovetail.clock.now()
    for _ in range(100):
        dovetail.clock.advance(0.0004)

    assert dovetail.clock.now() - start == timedelta(milliseconds=40)


def test_a_linked_clock_keeps_what_the_test_has_moved(dovetail):
    with freeze_time("2030-01-01") as frozen:
        dovetail.clock.link(frozen)
        start = dovetail.clock.now()
        frozen.tick(10)
        dovetail.clock.advance(1)

        assert dovetail.clock.now() == datetime.now(UTC) == start + timedelta(seconds=11)

    with pytest.raises(ServerError, match="has not followed"):
        dovetail.clock.advance(3600)


def test_a_fault_takes_a_key_in_bytes(dovetail):
    dovetail.faults.error(command=b"set", key=b"\xff")

    with pytest.raises(redis.ResponseError, match="injected"):
        dovetail.client().set(b"\xff", 1)
