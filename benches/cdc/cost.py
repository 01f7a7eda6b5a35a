#!/usr/bin/env python3
"""Measures the CPU time of a pipelined SET with change data capture, as a multiple of the time without it.

    cargo build --release --features kafka
    benches/cdc/cost.py kafka://localhost:9092 target/release/dovetail-server

It needs redis-cli and redis-benchmark. Name several servers to compare builds. Each run leaves a topic of
about 600 MB, so use a broker that you can throw away.
"""

import argparse
import contextlib
import itertools
import socket
import statistics
import subprocess
import tempfile
import time
import uuid

KEY_COUNTS = [100_000, 1_000_000]
WARM_UP_REQUESTS = 500_000
REQUESTS = 1_500_000
POLL_SECONDS = 0.05
PATIENCE_SECONDS = 120


def settled_info(port):
    """Returns the fields of INFO, as soon as the server answers and has nothing left to publish."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        reply = subprocess.run(["redis-cli", "-p", port, "INFO", "cpu", "cdc"], capture_output=True, text=True)
        info = dict(line.split(":", 1) for line in reply.stdout.splitlines() if ":" in line)
        if info.get("cdc_state") == "off" or info.get("cdc_caught_up") == "1":
            return info
        if time.monotonic() > deadline:
            raise SystemExit(f"the server has not caught up: {info.get('cdc_problem') or reply.stderr or info}")
        time.sleep(POLL_SECONDS)


@contextlib.contextmanager
def running(program, options):
    """Starts a server, and yields its port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = str(probe.getsockname()[1])

    with tempfile.TemporaryDirectory() as folder:
        command = [program, "--port", port, "--dir", folder, "--save", "", *options]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                settled_info(port)
                yield port
            finally:
                server.kill()


def write(port, keys, requests):
    load = f"redis-benchmark -p {port} -t set -d 32 -c 50 -P 16 -r {keys} -n {requests}"
    subprocess.run(load.split(), check=True, stdout=subprocess.DEVNULL)


def measure(program, options, keys):
    """Returns the microseconds of CPU time in all threads, and the number of records, for each SET."""
    with running(program, options) as port:
        write(port, keys, WARM_UP_REQUESTS)
        before = settled_info(port)
        write(port, keys, REQUESTS)
        after = settled_info(port)

    def per_request(field):
        return (float(after.get(field, 0)) - float(before.get(field, 0))) / REQUESTS

    return 1e6 * (per_request("used_cpu_user") + per_request("used_cpu_sys")), per_request("cdc_records")


def summary(values):
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", help="the value of cdc-url")
    parser.add_argument("servers", nargs="+", help="builds of dovetail-server")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()

    results = {case: [] for case in itertools.product(KEY_COUNTS, args.servers)}
    for _ in range(args.rounds):
        for (keys, program), rounds in results.items():
            cdc = ["--cdc-url", args.url, "--cdc-topic", f"cost-{uuid.uuid4().hex}"]
            off, _ = measure(program, [], keys)
            on, records = measure(program, cdc, keys)
            rounds.append((off, on, on / off, records))

    print("| keys | server | without CDC, us | with CDC, us | multiple | records per SET |")
    print("| --- | --- | --- | --- | --- | --- |")
    for (keys, program), rounds in results.items():
        print(f"| {keys:,} | {program} | {' | '.join(map(summary, zip(*rounds)))} |")


if __name__ == "__main__":
    main()
