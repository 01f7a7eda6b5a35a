"""Compares what `advise` predicts for half the memory with what real cache libraries recompute there.

Two copies of an application get the same requests. `advise` watches the server of one, and the other has half the memory.
An application takes its name and a port as arguments. For each line of page numbers that it reads, it fetches these pages,
and prints how many it has recomputed so far. `cargo x advised-applications` installs the libraries and runs this.
"""

import argparse
import contextlib
import itertools
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
PYTHON, PHP = [sys.executable, HERE / "application.py"], ["php", HERE / "application.php"]
APPLICATIONS = {
    "django": PYTHON,
    "cacheops": PYTHON,
    "dogpile": PYTHON,
    "rails": ["ruby", HERE / "application.rb"],
    "laravel": PHP,
    "laravel-tags": PHP,
}
MEGABYTES = 12
PAGES = range(1, 50_001)
WEIGHTS = list(itertools.accumulate(page**-0.9 for page in PAGES))
# The lookups and their seconds. The cache holds about 9,000 pages and misses 3 in 10, so 8 a second replace it in an hour.
WARM_UP = (30_000, 30)
LOADS = {"slow": (1000, 120), "busy": (20_000, 60)}
BATCHES = 500
# In percent of the application's lookups.
ERROR_MAX = 3


def spawn(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(list(map(str, command)), text=True, **options))
    stack.callback(process.kill)
    return process


def start_server(stack, program, folder, megabytes):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    options = ["--port", port, "--dir", folder, "--save", "", "--maxmemory", f"{megabytes}mb", "--maxmemory-policy", "allkeys-lru"]
    server = spawn(stack, [program, *options], stdout=subprocess.DEVNULL)
    while server.poll() is None:
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
            return port
        time.sleep(0.05)
    raise RuntimeError(f"{program} did not start")


def serve(copies, chance, lookups, seconds):
    """Returns the lookups per second in the second half, and the values per second that the first copy has recomputed."""
    progress = []
    for _ in range(BATCHES):
        due = time.monotonic() + seconds / BATCHES
        pages = chance.choices(PAGES, cum_weights=WEIGHTS, k=lookups // BATCHES)
        for copy in copies:
            print(*pages, file=copy.stdin, flush=True)
        counts = [int(copy.stdout.readline()) for copy in copies]
        progress.append((time.monotonic(), counts[0]))
        time.sleep(max(0, due - time.monotonic()))

    (middle, before), (end, after) = progress[BATCHES // 2 - 1], progress[-1]
    return lookups / 2 / (end - middle), (after - before) / (end - middle)


def is_accurate(name, args):
    errors = []
    with contextlib.ExitStack() as stack:
        folders = [stack.enter_context(tempfile.TemporaryDirectory()) for _ in range(2)]
        ports = [start_server(stack, args.server, *each) for each in zip(folders, (MEGABYTES // 2, MEGABYTES))]
        copies = [spawn(stack, [*APPLICATIONS[name], name, port], stdin=subprocess.PIPE, stdout=subprocess.PIPE) for port in ports]
        chance = random.Random(name)
        serve(copies, chance, *WARM_UP)

        for load, amount in LOADS.items():
            command = [args.bench, "advise", f"redis://127.0.0.1:{ports[1]}", "--minutes", 60, "--chart", f"{folders[1]}/chart.svg"]
            advise = spawn(stack, command, stdout=subprocess.PIPE)
            advise.stdout.readline()
            lookups, real = serve(copies, chance, *amount)
            advise.send_signal(signal.SIGINT)
            advice = advise.stdout.read()

            # The columns refer to the memory in use. On a very slow machine, Django's keys expire before they fill the cache.
            assert f"has {MEGABYTES} MB" in advice, f"the cache of {name} is not full: {advice}"

            cell = re.search(r"^allkeys-lru \(now\) +\S+ +([\d.,]+)/s", advice, re.MULTILINE)
            predicted = float(cell[1].replace(",", "") if cell else "nan")
            errors.append(100 * (predicted - real) / lookups)
            print(f"{advice}\n{name}, {load}: {real:.3g}/s recomputed, {predicted:.3g}/s predicted, {errors[-1]:+.1f} points", flush=True)
    return all(abs(error) <= ERROR_MAX for error in errors)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench")
    parser.add_argument("server")
    parser.add_argument("names", nargs="*", default=list(APPLICATIONS))
    args = parser.parse_args()

    # The applications mostly wait.
    with ThreadPoolExecutor(len(args.names)) as pool:
        results = pool.map(lambda name: is_accurate(name, args), args.names)
        failed = [name for name, has_passed in zip(args.names, results) if not has_passed]
    if failed:
        sys.exit(f"no prediction within {ERROR_MAX} points for {', '.join(failed)}")


main()
