"""The fixtures. pytest loads this module by itself when the package is installed."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest

from . import Clock, Cluster, ReplicatedGroup, Server, ServerError

# The fixtures that have a marker of the same name, and the class that gets its arguments.
_SERVER_FIXTURES = {"dovetail": "Server", "dovetail_group": "ReplicatedGroup", "dovetail_cluster": "Cluster"}


class _SharedServer:
    """The process that serves all tests without directives."""

    def __init__(self) -> None:
        self.server = Server()

    def fresh(self) -> Server:
        try:
            self.server.reset()
        except ServerError:
            # A test has stopped it, as `with dovetail:` does.
            self.server.stop()
            self.server = Server()
        return self.server


def pytest_configure(config: pytest.Config) -> None:
    for marker, target in _SERVER_FIXTURES.items():
        config.addinivalue_line("markers", f"{marker}(...): the arguments of dovetail_db.{target} for the fixture `{marker}`")


@pytest.fixture(scope="session")
def _dovetail_shared() -> Iterator[_SharedServer]:
    shared = _SharedServer()
    yield shared
    shared.server.stop()


@pytest.fixture(scope="session")
def dovetail_session(_dovetail_shared: _SharedServer) -> Server:
    """The server of the whole test run, for fixtures of any scope. Each test that uses `dovetail` resets it first."""
    return _dovetail_shared.server


@pytest.fixture
def dovetail(request: pytest.FixtureRequest) -> Iterator[Server]:
    """An empty server with default settings and the real time. `@pytest.mark.dovetail(maxmemory="10mb")` sets directives."""
    args, directives = _arguments(request, "dovetail")
    if args or directives:
        with Server(*args, **directives) as server:
            yield server
        return

    # A reset is much faster than a new process. Before the test, it also undoes the work of a leftover thread.
    yield request.getfixturevalue("_dovetail_shared").fresh()


@pytest.fixture
def dovetail_clock(request: pytest.FixtureRequest) -> Iterator[Clock]:
    """The clock of the test's server, group or cluster, frozen and linked to Python's clock. It needs time-machine."""
    try:
        import time_machine
    except ModuleNotFoundError:
        pytest.fail("dovetail_clock needs `pip install time-machine`. With freezegun, use dovetail.clock.link()", pytrace=False)

    owners = [name for name in _SERVER_FIXTURES if name in request.fixturenames] or ["dovetail"]
    if len(owners) > 1:
        pytest.fail(f"dovetail_clock moves one clock, but {' and '.join(owners)} each have their own", pytrace=False)
    clock: Clock = request.getfixturevalue(owners[0]).clock

    # Many libraries round timestamps to seconds. Starting on a whole second gives them the same result in each run.
    # With a `datetime` in place of the number, time-machine would also change the time zone.
    with time_machine.travel(int(time.time()), tick=False) as traveller:
        clock.link(traveller)
        yield clock


@pytest.fixture
def dovetail_group(request: pytest.FixtureRequest) -> Iterator[ReplicatedGroup]:
    """A new primary with two replicas and three sentinels. `@pytest.mark.dovetail_group(mode="quorum")` changes that."""
    args, options = _arguments(request, "dovetail_group")
    with ReplicatedGroup(*args, **options) as group:
        yield group


@pytest.fixture
def dovetail_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster of three primaries. `@pytest.mark.dovetail_cluster(replicas=1)` changes that."""
    args, options = _arguments(request, "dovetail_cluster")
    with Cluster(*args, **options) as cluster:
        yield cluster


def _arguments(request: pytest.FixtureRequest, name: str) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Merges the markers of the module, the class and the test. The closest one wins."""
    args: tuple[Any, ...] = ()
    options: dict[str, Any] = {}
    for marker in reversed(list(request.node.iter_markers(name))):
        args = marker.args or args
        options.update(marker.kwargs)
    return args, options
