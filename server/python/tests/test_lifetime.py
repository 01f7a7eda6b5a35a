"""No process and no file outlives a test run, however the run ends."""

import os
import signal
import socket
import subprocess
import sys

import pytest

from dovetail_db._time import TIMEOUT, attempts

OWNER = """
import signal, sys
from dovetail_db import Server

signal.signal(signal.SIGINT, signal.default_int_handler)
running, killed, restarted = Server(), Server(), Server()
killed.kill()
restarted.restart()
print(running.port, restarted.port, flush=True)
sys.stdin.read()
"""

FORKING = """
import os, sys
from dovetail_db import Server

with Server() as server:
    server.clock.freeze()
    start = server.clock.now()
    child = os.fork()
    for _ in range(50):
        server.clock.advance(1)
    if child == 0:
        sys.exit()

    assert os.waitpid(child, 0)[1] == 0
    assert (server.clock.now() - start).total_seconds() == 100
"""

KILLED_IN_A_LONG_REQUEST = """
import os, signal
from dovetail_db import _resp
from dovetail_db.simulator import Simulation, _process

with Simulation() as simulation:
    simulation.add_cluster(shards=10)
    child = _process.shared()
    print(child.pid, flush=True)
    # Far more work than fits into the test's deadline, and the end of the input comes only after it.
    child._requests.write(_resp.encode("ADVANCE", 1, 86_400_000_000) * 100)
    os.kill(os.getpid(), signal.SIGKILL)
"""

CARELESS_TESTS = """
import pytest

@pytest.mark.parametrize("damage", ["stop", "kill", "pause", "resume"] * 2)
def test_starts_empty(dovetail, damage):
    assert dovetail.client().incr("runs") == 1
    getattr(dovetail, damage)()
"""


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("ending", [None, signal.SIGINT, signal.SIGKILL], ids=["exit", "ctrl-c", "kill"])
def test_nothing_is_left_after(ending, tmp_path):
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", OWNER], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as owner:
        ports = [int(port) for port in owner.stdout.readline().split()]
        assert len(ports) == 2 and len(os.listdir(tmp_path)) == 3
        if ending:
            owner.send_signal(ending)

    assert any(not os.listdir(tmp_path) and not any(map(is_listening, ports)) for _ in attempts(TIMEOUT))


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_busy_simulator_ends_with_its_parent():
    owner = subprocess.run([sys.executable, "-c", KILLED_IN_A_LONG_REQUEST], stdout=subprocess.PIPE)
    program = f"/proc/{int(owner.stdout)}/exe"

    assert any(not os.path.exists(program) for _ in attempts(TIMEOUT))


def test_a_forked_child_can_move_the_clock_and_does_not_stop_the_server():
    subprocess.run([sys.executable, "-c", FORKING], check=True)


def test_the_fixture_is_fresh_after_careless_tests(run_pytest, tmp_path):
    (tmp_path / "test_careless.py").write_text(CARELESS_TESTS)
    temporary = tmp_path / "temporary"
    temporary.mkdir()

    run_pytest(TMPDIR=str(temporary))
    assert os.listdir(temporary) == []
