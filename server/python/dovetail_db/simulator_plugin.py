"""The pytest fixture `simulation`. The simulator itself is imported only for tests that use it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from .simulator import Simulation

_SIMULATION: pytest.StashKey[Simulation] = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("dovetail").addoption(
        "--dovetail-seeds",
        type=int,
        metavar="N",
        help="run each test that uses the fixture `simulation` with the seeds 0 to N-1",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "seeds(n): run a simulation with the seeds 0 to n-1, or with a list of seeds")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "_dovetail_seed" not in metafunc.fixturenames:
        return
    from .simulator._explore import select_seeds

    seeds = metafunc.config.getoption("dovetail_seeds")
    if seeds is None:
        marker = metafunc.definition.get_closest_marker("seeds")
        if marker and (len(marker.args) != 1 or marker.kwargs):
            pytest.fail("the marker `seeds` takes one argument, as in seeds(20)", pytrace=False)
        seeds = marker.args[0] if marker else 1
    metafunc.parametrize("_dovetail_seed", select_seeds(seeds), ids="seed{}".format)


@pytest.fixture
def simulation(request: pytest.FixtureRequest, _dovetail_seed: int) -> Iterator[Simulation]:
    """A running `Simulation`. The test runs once for each seed of `@pytest.mark.seeds(n)`."""
    from .simulator import Simulation

    with Simulation(_dovetail_seed) as running:
        request.node.stash[_SIMULATION] = running
        yield running


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    report = (yield).get_result()
    running = item.stash.get(_SIMULATION, None)
    if running is None or not report.failed:
        return
    from .simulator._explore import how_to_repeat

    path = os.path.relpath(item.path, item.config.invocation_params.dir)
    command = shlex.join(["pytest", f"{path}::{item.nodeid.partition('::')[2]}"])
    text = f"{running.report()}\n{how_to_repeat(running.seed, command)}"
    if hasattr(report.longrepr, "addsection"):
        report.longrepr.addsection("simulation", text)
    else:
        report.sections.append(("simulation", text))
