"""The server's clock follows freezegun and time-machine without any call in the test."""

import asyncio
import functools
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest
import redis
import time_machine
from freezegun import freeze_time

from dovetail_db import Server
from dovetail_db._time import attempts, real_seconds

PAST = datetime(2001, 1, 1, tzinfo=UTC)
FUTURE = datetime(2040, 1, 1, tzinfo=UTC)


@contextmanager
def with_freezegun(when, tick=False):
    with freeze_time(when, tick=tick) as frozen:
        yield frozen.tick


@contextmanager
def with_time_machine(when, tick=False):
    with time_machine.travel(when.timestamp(), tick=tick) as traveller:
        yield traveller.shift


@pytest.fixture(params=[with_freezegun, with_time_machine])
def travel(request):
    """Begins a fake time, and gives the function that moves it."""
    return request.param


@pytest.mark.parametrize("when", [PAST, FUTURE], ids=["past", "future"])
def test_a_ttl_follows_in_both_directions(dovetail, travel, when):
    client = redis.Redis(port=dovetail.port)
    with travel(when) as move:
        client.set("session", "ann", ex=10)
        move(timedelta(seconds=-5))
        assert client.ttl("session") == 15
        move(timedelta(seconds=14, milliseconds=999))
        assert client.pttl("session") == 1
        move(timedelta(milliseconds=1))
        assert client.get("session") is None

    before = int(time.time())
    assert before <= client.time()[0] <= time.time() + 1


def test_a_key_outlives_the_gap_between_two_blocks_in_the_past(dovetail, travel):
    async def ttl():
        async with dovetail.async_client() as client:
            return await client.ttl("session")

    with travel(PAST):
        dovetail.client().set("session", "ann", ex=10)
    with travel(PAST + timedelta(seconds=4)):
        assert asyncio.run(ttl()) == 6


def test_a_mock_of_the_function_time_counts_too(dovetail):
    with mock.patch("time.time", return_value=1000.25):
        assert dovetail.client().time() == (1000, 250_000)
    with mock.patch("time.time", lambda: 2000.5):
        assert dovetail.client().time() == (2000, 500_000)


def test_a_replacement_that_looks_like_the_original_counts_too(dovetail):
    for options in [{"autospec": True, "side_effect": lambda: 1000}, {"new": functools.wraps(time.time)(lambda: 1000)}]:
        with mock.patch("time.time", **options):
            assert dovetail.client().time() == (1000, 0)


def test_another_built_in_function_counts_too(dovetail):
    with mock.patch("time.time", (1000.0).conjugate):
        assert dovetail.client().time() == (1000, 0)


def test_a_replacement_counts_inside_a_fake_time(dovetail, travel):
    with travel(PAST), mock.patch("time.time", lambda: 1000):
        assert dovetail.client().time() == (1000, 0)


def test_a_mock_still_calls_the_function_that_it_wraps(dovetail):
    with mock.patch("time.time", wraps=lambda: 1000):
        dovetail.client().ping()
        assert time.time() == 1000


def test_an_interrupted_reading_of_a_ticking_time_does_not_undo_an_advance(dovetail, travel):
    pauses = [0.01, 0.01]

    def after_a_pause():
        if pauses:
            time.sleep(pauses.pop())
        return real_seconds()

    with travel(PAST, tick=True):
        dovetail.clock.advance(timedelta(days=1))
        with mock.patch("dovetail_db._fake_time.real_seconds", after_a_pause):
            assert dovetail.clock.now().day == 2


def test_a_ticking_time_keeps_the_server_running(dovetail, travel):
    client = dovetail.client()
    with travel(PAST, tick=True) as move:
        client.set("short", 1, px=5)
        client.set("long", 1, ex=3600)
        assert any(not client.exists("short") for _ in attempts(60))
        assert client.exists("long")

        move(timedelta(hours=2))
        assert not client.exists("long")


def test_a_request_starts_a_ticking_traveller(dovetail):
    with time_machine.travel(PAST.timestamp(), tick=True):
        dovetail.clock.now()
        assert list(attempts(0.01))
        assert time.time() > PAST.timestamp()


def test_following_does_not_move_the_fake_time(dovetail):
    with freeze_time(PAST, auto_tick_seconds=15) as stepping:
        client = dovetail.client()
        client.ping()
        before = stepping.time_to_freeze
        dovetail.clock.now()
        assert stepping.time_to_freeze == before


@pytest.mark.parametrize("saving", [{"appendonly": True, "appendfsync": "always"}, {}], ids=["aof", "rdb"])
def test_a_restart_in_the_past_keeps_the_keys(travel, saving):
    with Server(**saving) as server, travel(PAST) as move:
        server.client().set("session", "ann", ex=10)
        server.client().save()
        server.kill()
        move(timedelta(seconds=4))
        server.restart()
        assert server.client().ttl("session") == 6


def test_a_reset_keeps_following(dovetail, travel):
    with travel(PAST):
        assert dovetail.clock.now() == PAST
        dovetail.reset()
        assert dovetail.client().time() == (PAST.timestamp(), 0)


def test_timeouts_keep_real_time(dovetail, travel):
    with travel(PAST):
        assert dovetail.client().blpop("nothing", 0.01) is None
        # The package's own deadlines end too.
        assert list(attempts(0.01))
