"""Measures what a fresh, empty server costs a test, against fakeredis, and the time from a wheel to the first reply.

    pip install target/wheels/dovetail_db-*.whl redis fakeredis
    python benches/test-server/fresh_server.py target/wheels/dovetail_db-*.whl

The variants take turns, so that a busy machine slows all of them. CPU time includes the server's, which needs Linux.
"""

import argparse
import ctypes
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from importlib.metadata import version

import fakeredis
from dovetail_db import Server

FIRST_REPLY = "import dovetail_db; dovetail_db.Server().clock.now()"


def cpu_clock_of(pid):
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return clock.value


def measure(action, repeats, server_clock):
    """Returns the wall time and the CPU time of one action, in milliseconds."""

    def cpu():
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + ended.ru_utime + ended.ru_stime + time.clock_gettime(server_clock)

    wall_before, cpu_before = time.perf_counter(), cpu()
    for _ in range(repeats):
        action()
    return (time.perf_counter() - wall_before) * 1000 / repeats, (cpu() - cpu_before) * 1000 / repeats


def ping(client):
    with client:
        assert client.ping()


def fake():
    ping(fakeredis.FakeRedis(server=fakeredis.FakeServer()))


def new_process():
    with Server() as server:
        ping(server.client())


def install_and_ask(wheel):
    """Creates a virtual environment, installs the wheel there, and gets a reply from its server."""
    environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "DOVETAIL_BIN_DIR")}
    with tempfile.TemporaryDirectory() as folder:
        python = f"{folder}/bin/python"
        install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-index", wheel]
        for command in ([sys.executable, "-m", "venv", "--without-pip", folder], install, [python, "-c", FIRST_REPLY]):
            subprocess.run(command, check=True, env=environment)


def summary(values):
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("wheel", nargs="?", help="also measure the installation of this wheel")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--repeats", type=int, default=200, help="fresh servers in each round")
    args = parser.parse_args()

    with Server() as shared:

        def reset():
            shared.reset()
            ping(shared.client())

        variants = {
            "fakeredis: new server, client, PING": (fake, args.repeats),
            "the fixture: reset, client, PING": (reset, args.repeats),
            "a new process, client, PING": (new_process, max(args.repeats // 20, 1)),
        }
        for action, _ in variants.values():
            action()
        if args.wheel:
            variants["from the wheel to the first reply"] = (lambda: install_and_ask(args.wheel), 1)

        results = {name: [] for name in variants}
        for _ in range(args.rounds):
            for name, (action, repeats) in variants.items():
                results[name].append(measure(action, repeats, cpu_clock_of(shared.pid)))

    print(f"fakeredis {version('fakeredis')}, redis-py {version('redis')}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
    print(f"Median and range of {args.rounds} rounds.\n\n| | wall, ms | CPU, ms |\n| --- | --- | --- |")
    for name, rounds in results.items():
        walls, cpus = zip(*rounds)
        print(f"| {name} | {summary(walls)} | {summary(cpus)} |")

    fake_rounds, fixture_rounds, *_ = results.values()
    ratios = [(ours[0] / theirs[0], ours[1] / theirs[1]) for ours, theirs in zip(fixture_rounds, fake_rounds)]
    walls, cpus = zip(*ratios)
    print(f"| the fixture, as a multiple of fakeredis | {summary(walls)} | {summary(cpus)} |")


if __name__ == "__main__":
    main()
