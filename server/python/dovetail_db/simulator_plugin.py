"""The pytest fixture `simulation`.

pytest loads this module in every project of the environment. So it uses nothing that pytest 6 lacks, and imports the
simulator only for the tests that need it.
"""

from __future__ import annotations

import os
import random
import shlex
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest
from _pytest.runner import runtestprotocol

if TYPE_CHECKING:
    from .simulator import Simulation

# The simulation of the running test, and the state of `random` after its fixtures.
_simulations: dict[pytest.Item, Simulation] = {}
_random_states: dict[pytest.Item, tuple[Any, ...]] = {}
# The first failure of the running test: the report of pytest, the seed, and the report of the simulation.
_failures: dict[pytest.Item, tuple[Any, int, str]] = {}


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
def _dovetail_seed() -> int:
    """`pytest_generate_tests` overrides this fixture in each test that pytest can parametrize."""
    pytest.fail("name `simulation` as an argument of a test or a fixture. In a unittest.TestCase, use `explore`", pytrace=False)


@pytest.fixture
def simulation(request: pytest.FixtureRequest, _dovetail_seed: int) -> Iterator[Simulation]:
    """A running `Simulation`. The test runs once for each seed of `@pytest.mark.seeds(n)`."""
    from .simulator import Simulation

    with Simulation(_dovetail_seed) as running:
        _simulations[request.node] = running
        yield running


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Runs a failed simulation a second time before it is reported, to see whether its seed repeats it."""
    if "_dovetail_seed" not in getattr(item, "fixturenames", ()):
        return None

    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    reports = runtestprotocol(item, log=False, nextitem=nextitem)
    if first := _failures.pop(item, None):
        report, seed, text = first
        # Somebody who has just left the debugger does not want to enter it again.
        if not item.config.getoption("usepdb", False):
            runtestprotocol(item, log=False, nextitem=nextitem)
            second = _failures.pop(item, None)
            text += "\n" + _how_to_repeat(item, seed, repeats=second is not None and second[2] == text)
        _add_section(report, text)

    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> None:
    # pytest-randomly seeds `random` again between the fixtures and the test, with another seed in each session.
    if state := _random_states.get(pyfuncitem):
        random.setstate(state)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    report = (yield).get_result()
    running = _simulations.get(item)
    if running is None:
        return

    if report.failed:
        _failures.setdefault(item, (report, running.seed, running.report()))
    if report.when == "setup":
        _random_states[item] = random.getstate()
    elif report.when == "teardown":
        del _simulations[item]
        _random_states.pop(item, None)


def _how_to_repeat(item: pytest.Item, seed: int, *, repeats: bool) -> str:
    from .simulator._explore import how_to_repeat

    path = os.path.relpath(item.path if hasattr(item, "path") else item.fspath, item.config.invocation_params.dir)
    command = shlex.join(["pytest", f"{path}::{item.nodeid.partition('::')[2]}"])
    return how_to_repeat(seed, repeats=repeats, command=command)


def _add_section(report: Any, text: str) -> None:
    if hasattr(report.longrepr, "addsection"):
        report.longrepr.addsection("simulation", text)
    else:
        report.sections.append(("simulation", text))
