"""The four examples have the outcomes that the guide lists."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from dovetail_db.simulator import Simulation

EXAMPLES = Path(__file__).parents[1] / "examples"


@pytest.mark.seeds(3)
@pytest.mark.parametrize(
    ("script", "function", "mode", "outcome"),
    [
        ("lock_with_two_holders", "count_holders", "async", 2),
        ("lock_with_two_holders", "count_holders", "quorum", 1),
        ("write_lost_despite_wait", "write_survives", "async", False),
        ("write_lost_despite_wait", "write_survives", "quorum", True),
        ("incr_counted_twice", "count_once", "async", (2, 1)),
        ("incr_counted_twice", "count_once", "quorum", (2, 1)),
        ("job_that_runs_twice", "count_runs", "async", 2),
        ("job_that_runs_twice", "count_runs", "quorum", 1),
    ],
)
def test_an_example_has_its_outcome(simulation: Simulation, script: str, function: str, mode: str, outcome: object) -> None:
    assert runpy.run_path(str(EXAMPLES / f"{script}.py"))[function](simulation, mode) == outcome
