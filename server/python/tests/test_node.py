"""The examples for Node pass. `NODE_PATH` must lead to ioredis and BullMQ, as it does under `cargo x python`."""

import os
import subprocess
from pathlib import Path

import pytest

from dovetail_db._programs import find_program

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "server/examples/node"


@pytest.mark.parametrize("name", ["session.test.js", "bullmq.test.js"])
def test_the_example_passes(name):
    environment = {**os.environ, "DOVETAIL_SERVER": str(find_program("dovetail-server"))}
    subprocess.run(["node", EXAMPLES / name], env=environment, check=True, timeout=300)


@pytest.mark.parametrize("name", ["session.test.js", "test-server.js"])
def test_the_guide_shows_the_example(name):
    _header, code = (EXAMPLES / name).read_text().split("\n", 1)
    assert code in (ROOT / "docs/testing/other-languages.md").read_text()
