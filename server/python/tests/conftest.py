"""What the tests of several files need."""

import os
import subprocess
import sys

import pytest


@pytest.fixture
def run_pytest(tmp_path):
    """Runs pytest in `tmp_path` with further environment variables, checks its exit status, and returns its output."""

    def run(*arguments, status=pytest.ExitCode.OK, **variables):
        # The printed command for a failure would include this variable.
        inherited = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}
        command = [sys.executable, "-m", "pytest", *arguments]
        result = subprocess.run(command, cwd=tmp_path, env={**inherited, **variables}, capture_output=True, text=True)
        assert result.returncode == status, result.stdout + result.stderr
        return result.stdout

    return run
