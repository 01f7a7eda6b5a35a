"""The four examples, and the code in the guide."""

from __future__ import annotations

import os
import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from dovetail_db.simulator import Simulation

EXAMPLES = Path(__file__).parents[1] / "examples"
GUIDE = Path(__file__).parents[3] / "docs/testing/simulator.md"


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


def python_blocks() -> list[str]:
    return re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)


def run_pytest(folder: Path, *arguments: str, **variables: str) -> str:
    command = [sys.executable, "-m", "pytest", "-p", "dovetail_db.simulator_plugin", *arguments]
    return subprocess.run(command, cwd=folder, env={**os.environ, **variables}, capture_output=True, text=True).stdout


def test_the_first_test_of_the_guide_fails_and_repeats_with_the_printed_command(tmp_path: Path) -> None:
    (tmp_path / "test_lock.py").write_text(python_blocks()[0])
    report = re.compile(r"the simulation with seed 0 has failed\n.*Repeat it with: (.*?)\n", re.DOTALL)

    first = report.search(run_pytest(tmp_path, "-x"))
    assert first and first[1] in GUIDE.read_text()
    assert re.search(r"ann +<- server1 +OK.*bob +<- server[23] +OK", first[0], re.DOTALL)

    variable, _, test = shlex.split(first[1])
    output = run_pytest(tmp_path, test, DOVETAIL_SEED=variable.removeprefix("DOVETAIL_SEED="))
    assert first[0] in output and "1 failed" in output


def test_the_tests_of_the_guide_pass_under_quorum(tmp_path: Path) -> None:
    (tmp_path / "test_guide.py").write_text("\n".join(python_blocks()).replace('"async"', '"quorum"'))
    assert "4 passed" in run_pytest(tmp_path, "--dovetail-seeds=2")


def test_the_plugin_does_not_import_the_simulator() -> None:
    check = "import sys, dovetail_db.simulator_plugin; assert not {'dovetail_db.simulator', 'redis'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", check], check=True)
