"""The plugins get along with other plugins, and with projects that do not use them."""

import subprocess
import sys

import pytest

UNRELATED_PROJECT = """
import sys, pytest

vars(pytest).pop("StashKey", None)  # as in pytest 6
import dovetail_db.pytest_plugin, dovetail_db.simulator_plugin

assert not {"dovetail_db.simulator", "redis", "time_machine"} & set(sys.modules)
"""

# pytest-randomly has such a hook.
RESEEDING_PLUGIN = """
import random

def pytest_runtest_call():
    random.seed()
"""

TESTS = """
import random

def test_draws_from_the_seed(simulation):
    assert random.random() == random.Random(simulation.seed).random()

def test_asks_too_late(request):
    request.getfixturevalue("simulation")
"""


def test_loading_them_needs_no_recent_pytest_and_imports_no_library():
    subprocess.run([sys.executable, "-c", UNRELATED_PROJECT], check=True)


def test_a_simulation_gets_its_seed_or_says_why_not(run_pytest, tmp_path):
    (tmp_path / "conftest.py").write_text(RESEEDING_PLUGIN)
    (tmp_path / "test_seeds.py").write_text(TESTS)

    output = run_pytest("--dovetail-seeds=3", status=pytest.ExitCode.TESTS_FAILED)
    assert "1 failed, 3 passed" in output and "name `simulation` as an argument" in output
