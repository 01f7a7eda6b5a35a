"""The stand-in for fakeredis."""

import asyncio
import copy
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from unittest import mock

import pytest
import redis
from freezegun import freeze_time

from dovetail_db import Server, fakeredis
from dovetail_db.fakeredis import FakeAsyncRedis, FakeConnection, FakeRedis, FakeServer, FakeStrictRedis

CONFTEST = """
import dovetail_db.fakeredis

dovetail_db.fakeredis.install()
"""

UNCHANGED_TESTS = """
import asyncio, gc
import fakeredis.aioredis
from fakeredis import FakeRedis

def test_is_dovetail():
    assert FakeRedis().eval("return cmsgpack.pack(1)", 0) == b"\\x01"

def test_asks_what_it_can_expect():
    assert fakeredis.__version__.startswith("2.") and not hasattr(fakeredis, "FakeValkey")

def test_leaves_a_client_open():
    assert asyncio.run(fakeredis.aioredis.FakeRedis().ping())
    gc.collect()
"""

PATCHING_TESTS = """
import asyncio, os, sys
from unittest import mock
import fakeredis, pytest

FUNCTIONS = '''
    asyncio.get_running_loop asyncio.open_connection builtins.open json.loads os.open os.pipe os.posix_spawn os.stat os.waitpid
    selectors.DefaultSelector socket.getaddrinfo socket.socket socket.socket.connect subprocess.Popen.__init__ tempfile.gettempdir
    time.clock_gettime time.sleep
'''
in_use = []  # So each test needs a new process.

@pytest.fixture(scope="module")
def loop():
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()

def use_a_new_server(loop):
    in_use.append(server := fakeredis.FakeServer())
    assert fakeredis.FakeRedis(server=server).incr("visits") == 1
    assert loop.run_until_complete(fakeredis.FakeAsyncRedis(server=server).incr("visits")) == 2

def test_fake_files(loop, fs):
    use_a_new_server(loop)

def test_deleted_working_directory(loop, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    tmp_path.rmdir()
    use_a_new_server(loop)

def test_other_environment_and_modules(loop):
    with mock.patch.dict(os.environ, TMPDIR="/nowhere", clear=True), mock.patch.dict(sys.modules, redis=None):
        use_a_new_server(loop)

@pytest.mark.parametrize("name", FUNCTIONS.split())
def test_mock(loop, name):
    with mock.patch(name, side_effect=AssertionError) as function:
        use_a_new_server(loop)
    function.assert_not_called()

def test_a_start_does_not_read_the_time():
    with mock.patch("time.time", side_effect=AssertionError):
        fakeredis.FakeServer()
"""


def with_pool(url):
    return redis.Redis(connection_pool=redis.ConnectionPool.from_url(url, connection_class=FakeConnection))


def test_three_lines_replace_fakeredis(run_pytest, tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_unchanged.py").write_text(UNCHANGED_TESTS)
    run_pytest("-Werror::ResourceWarning", "-Werror::pytest.PytestUnraisableExceptionWarning")


def test_patches_neither_break_nor_see_the_stand_in(run_pytest, tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_patching.py").write_text(PATCHING_TESTS)
    run_pytest()


def test_clients_share_data_by_server_or_by_address():
    server = FakeServer()
    FakeRedis(server=server).set("key", "by server")
    FakeRedis("cache").set("key", "by address")
    FakeRedis().set("key", "alone")

    assert FakeStrictRedis(host="cache", server=server).get("key") == b"by server"
    assert FakeRedis.from_url("unix:///nowhere", server=server).get("key") == b"by server"
    assert FakeRedis(host="cache", port=6379, ssl=True, password="any").get("key") == b"by address"
    assert FakeRedis.from_url("rediss://ann:any@cache:6379", decode_responses=True).get("key") == "by address"
    assert with_pool("redis://cache:6379").get("key") == b"by address"
    assert asyncio.run(FakeAsyncRedis.from_url("redis://cache:6379").get("key")) == b"by address"

    for other in [FakeRedis(single_connection_client=True), FakeRedis("cache", db=1), FakeRedis("cache", 6380)]:
        assert other.get("key") is None


def test_a_copy_of_the_settings_of_a_client_leads_to_its_data():
    client = FakeRedis()
    client.set("key", 1)
    settings = client.connection_pool.connection_kwargs

    assert FakeRedis(host=settings["host"], port=settings["port"]).get("key") == b"1"
    assert FakeRedis(**settings).get("key") == b"1"


def test_arguments_that_fakeredis_ignores_are_ignored():
    provider = redis.UsernamePasswordCredentialProvider("ann", "secret")
    assert FakeRedis(singleton=False, charset="utf-8", credential_provider=provider).ping()


def test_a_password_counts_once_the_server_has_one():
    server = FakeServer(config={b"requirepass": b"secret"})
    assert FakeRedis(server=server, password="secret").ping()
    with pytest.raises(redis.AuthenticationError):
        FakeRedis(server=server, password="wrong").ping()


def test_a_credential_provider_counts_once_the_server_has_a_login():
    server, provider = FakeServer(), redis.UsernamePasswordCredentialProvider("ann", "secret")
    options = {"url": "redis://cache:6379", "server": server, "credential_provider": provider}
    assert FakeRedis.from_url(**options).ping()
    assert asyncio.run(FakeAsyncRedis.from_url(**options).ping())

    FakeRedis(server=server).execute_command("ACL", "SETUSER", "ann", "on", ">secret", "+@all")
    assert FakeRedis.from_url(**options).acl_whoami() == "ann"


def test_a_disconnected_server_keeps_its_data():
    server = FakeServer()
    client = FakeRedis(server=server)
    client.set("order", 1)

    server.connected = False
    for ping in [client.ping, FakeRedis(server=server).ping, lambda: asyncio.run(FakeAsyncRedis(server=server).ping())]:
        with pytest.raises(redis.ConnectionError):
            ping()

    server.connected = True
    assert client.get("order") == b"1"


def test_an_argument_or_a_patch_disconnects_too():
    with pytest.raises(redis.ConnectionError):
        asyncio.run(FakeAsyncRedis(connected=False).ping())

    server = FakeServer()
    with mock.patch.object(server, "connected", False), pytest.raises(redis.ConnectionError):
        FakeRedis(server=server).ping()
    assert FakeRedis(server=server).ping()


def test_the_argument_does_not_disconnect_later_clients_of_the_address():
    for new_client in [lambda: FakeRedis("down", connected=False), lambda: FakeRedis.from_url("redis://down:6379")]:
        with pytest.raises(redis.ConnectionError):
            asyncio.run(FakeAsyncRedis(host="down", connected=False).ping())
        assert new_client().ping()

    with pytest.raises(redis.ConnectionError):
        asyncio.run(FakeAsyncRedis.from_url("redis://down:6379", connected=False).ping())


def test_the_argument_counts_from_the_first_request():
    down, up = FakeAsyncRedis(host="both", connected=False), FakeAsyncRedis(host="both")
    for ping in [lambda: asyncio.run(up.ping()), with_pool("redis://both:6379").ping]:
        with pytest.raises(redis.ConnectionError):
            asyncio.run(down.ping())
        down = FakeAsyncRedis(host="both", connected=False)
        assert ping()


def test_no_default_timeout_cuts_a_blocking_command_short():
    for client in [FakeRedis(), FakeAsyncRedis(), FakeRedis.from_url("redis://cache:6379"), with_pool("redis://cache:6379")]:
        assert client.connection_pool.make_connection().socket_timeout is None
    assert FakeRedis(socket_timeout=3).connection_pool.make_connection().socket_timeout == 3


def test_a_subscriber_does_not_call_a_mock_of_sleep():
    async def subscribe():
        subscriber = FakeAsyncRedis().pubsub()
        await subscriber.subscribe("news")
        return await subscriber.get_message(timeout=60)

    with mock.patch("asyncio.sleep", side_effect=AssertionError):
        assert asyncio.run(subscribe())["type"] == "subscribe"


def test_a_subscriber_hears_of_a_key_that_expires_in_fake_time():
    client = FakeRedis(server=FakeServer(config={"notify-keyspace-events": "Ex"}))
    subscriber = client.pubsub()
    subscriber.subscribe("__keyevent@0__:expired")
    assert subscriber.get_message()["type"] == "subscribe"

    with freeze_time("2001-01-01") as frozen:
        client.set("session", "ann", ex=10)
        frozen.tick(11)
        assert subscriber.get_message()["data"] == b"session"


def test_an_async_client_works_in_several_loops_and_follows_the_time():
    client = FakeAsyncRedis()
    with freeze_time("2001-01-01", real_asyncio=True) as frozen:
        asyncio.run(client.set("session", "ann", ex=10))
        frozen.tick(4)
        assert asyncio.run(client.ttl("session")) == 6


def test_an_async_client_with_a_single_connection_need_not_be_closed():
    client = FakeAsyncRedis(single_connection_client=True)
    assert asyncio.run(client.ping())
    # The garbage collector would only print an exception.
    client.__del__()


def test_a_message_is_there_at_once():
    async def with_asyncio():
        client = FakeAsyncRedis()
        subscriber = client.pubsub()
        for channel in map(str, range(20)):
            await subscriber.subscribe(channel)
            assert await client.publish(channel, "hello") == 1
            assert [(await subscriber.get_message())["type"] for _ in range(2)] == ["subscribe", "message"]

    asyncio.run(with_asyncio())

    client = FakeRedis()
    subscriber = client.pubsub()
    for channel in map(str, range(20)):
        subscriber.subscribe(channel)
        assert client.publish(channel, "hello") == 1
        assert [subscriber.get_message()["type"] for _ in range(2)] == ["subscribe", "message"]


def test_a_listening_thread_does_not_overtake_the_thread_that_unsubscribes():
    server = FakeServer()
    subscriber = FakeRedis(server=server).pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message()["type"] == "subscribe"

    def give_the_listener_a_chance():
        if threading.current_thread() is sender:
            assert not wait([message], timeout=0.2).done

    sender = threading.current_thread()
    with ThreadPoolExecutor() as listener, mock.patch.object(server, "_catch_up", give_the_listener_a_chance):
        message = listener.submit(subscriber.get_message, timeout=60)
        subscriber.unsubscribe()
        assert message.result()["type"] == "unsubscribe"


def test_dovetail_reuses_its_processes_but_not_their_data():
    pids = set()
    for _ in range(30):
        server = FakeServer()
        assert FakeRedis(server=copy.deepcopy(server)).incr("visits") == 1
        server.connected = False
        pids.add(server.dovetail.pid)
    assert len(pids) < 30


def test_dovetail_reuses_a_process_without_its_subscribers():
    gc.collect()
    server = FakeServer()
    pid, subscriber = server.dovetail.pid, server.dovetail.client().pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=60)

    del server
    server = FakeServer()
    assert server.dovetail.pid == pid and FakeRedis(server=server).publish("news", "hello") == 0


def test_new_and_reused_processes_return_the_same_order():
    def orders(server):
        client, names = FakeRedis(server=server), [f"user:{number}" for number in range(600)]
        client.mset(dict.fromkeys(names, 1))
        client.sadd("set", *names)
        client.hset("hash", mapping=dict.fromkeys(names, 1))
        return client.keys(), list(client.scan_iter()), list(client.sscan_iter("set")), client.hkeys("hash")

    one, other = FakeServer(), FakeServer()
    expected = orders(one)
    assert orders(other) == expected

    FakeRedis(server=other).mset(dict.fromkeys(range(5000), 1))
    other.dovetail.reset()
    assert orders(other) == expected


def test_dovetail_refuses_what_it_lacks():
    for options in [{"version": 6}, {"version": (7, 2)}, {"server_type": "valkey"}, {"lua_modules": {"socket"}}]:
        with pytest.raises(NotImplementedError, match="Dovetail"):
            FakeRedis(**options)
    with pytest.raises(AttributeError, match="TcpFakeServer"):
        _ = fakeredis.TcpFakeServer
    with pytest.raises(AttributeError, match="stand-in"):
        _ = FakeServer().dbs


def test_dovetail_keeps_no_pipe_of_the_test_open():
    reader, writer = os.pipe()
    os.set_inheritable(writer, True)
    os.set_blocking(reader, False)
    with open(reader, "rb", buffering=0) as pipe, Server():
        os.close(writer)
        assert pipe.read() == b""
