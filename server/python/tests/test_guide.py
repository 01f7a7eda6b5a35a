"""The Python examples in the documentation pass or fail as their pages say."""

import re
import shlex
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PAGES_WITH_A_FAILING_TEST = ["docs/testing/simulator.md", "docs/reference/simulator.md"]
OTHER_PAGES = ["docs/testing/README.md", "docs/reference/python-package.md", "server/python/README.md"]

REPORT = re.compile(r"the simulation with seed \d+ has failed\n.*?Repeat it with: (.*?)\n", re.DOTALL)


def examples(page):
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def events(report):
    """Returns the lines of a timeline, without the times, tokens and numbers that a change of the servers may shift."""
    lines = re.findall(r"^ +\d+\.\d{6} (.*)", report, re.MULTILINE)
    return {" ".join(re.sub(r"[0-9a-f]{32}|\d+", "N", line).split()) for line in lines}


def test_the_examples_pass_if_simulations_use_quorum(run_pytest, tmp_path):
    pages = [*PAGES_WITH_A_FAILING_TEST, *OTHER_PAGES]
    for number, example in enumerate(example for page in pages for example in examples(page)):
        with_quorum = example.replace('add_group("async", sentinels=3)', 'add_group("quorum")')
        (tmp_path / f"test_example_{number}.py").write_text(with_quorum)

    run_pytest("--strict-markers", "--dovetail-seeds=2")


@pytest.mark.parametrize("page", PAGES_WITH_A_FAILING_TEST)
def test_the_lock_has_two_holders_and_the_printed_command_repeats_that(page, run_pytest, tmp_path):
    (example,) = (example for example in examples(page) if "def test_one_holder" in example)
    (tmp_path / "test_lock.py").write_text(example)
    quoted = REPORT.search((ROOT / page).read_text())

    output = run_pytest("-x", "test_lock.py", status=pytest.ExitCode.TESTS_FAILED)
    report = REPORT.search(output)
    assert "assert not (True and True)" in output
    assert report[1] == quoted[1]
    assert events(quoted[0]) and events(quoted[0]) <= events(report[0])

    variable, _pytest, test = shlex.split(report[1])
    name, seed = variable.split("=")
    output = run_pytest(test, status=pytest.ExitCode.TESTS_FAILED, **{name: seed})
    assert report[0] in output and "1 failed" in output
