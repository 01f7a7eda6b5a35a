#!/usr/bin/env python3
"""Compares how fast two release builds of dovetail-bench read and replay text traces.

    benches/traces/compare_reading.py OLD/dovetail-bench NEW/dovetail-bench [REQUESTS [ROUNDS]]

Each figure is the least CPU time of a whole process, which reads a generated trace and replays it once with FIFO.
The builds take turns. They must also find the same requests.
"""

import json
import random
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

# The name of each file, its header, and the form of its lines.
TRACES = [
    ("keys.txt", "", "{key}\n"),
    ("blocks.trace", "", "{key}\n"),
    ("table.csv", "time,key,size\n", "{time},{key},{size}\n"),
    ("urls.csv", "time,key,size\n", "{time},https://shop.example/catalogue/products/{key}/images/large.jpg,{size}\n"),
    ("twitter.csv", "", "{time},q:q:1:8WTfjZU14ee{key:016x},33,{size},7,get,0\n"),
    ("meta.csv", "op_time,key,key_size,op,op_count,size,ttl\n", "{time},{key:016x},40,GET,1,{size},0\n"),
    ("monitor.txt", "OK\n", '{time}.000000 [0 127.0.0.1:50000] "GET" "page:{key}"\n'),
]


def write_trace(path: Path, header: str, line: str, requests: int) -> None:
    """Writes requests whose keys have a skewed popularity."""
    choose = random.Random(1)
    with path.open("w") as file:
        file.write(header)
        for index in range(requests):
            key = int(requests / 5 * choose.random() ** 4)
            file.write(line.format(time=1_800_000_000 + index // 1000, key=key, size=100 + key % 5000))


def cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(bench: Path, trace: Path) -> tuple[float, int]:
    """The CPU seconds of one replay, and the checksum of its requests."""
    results = trace.with_name("results.json")
    replay = ["miss-ratio", f"trace={trace}", "policy=fifo", "cache=10%", "baselines=none", "--rounds=1"]
    before = cpu_seconds_of_children()
    # With earlier results, the trace would not be read again.
    results.unlink(missing_ok=True)
    subprocess.run([bench, *replay, "--json", results], cwd=trace.parent, check=True, capture_output=True)
    seconds = cpu_seconds_of_children() - before

    checksum = json.loads(results.read_text())["sections"][0]["traces"][0]["checksum"]
    return seconds, checksum


def main() -> None:
    builds = [Path(path).resolve() for path in sys.argv[1:3]]
    requests = int(sys.argv[3]) if len(sys.argv) > 3 else 3_000_000
    rounds = int(sys.argv[4]) if len(sys.argv) > 4 else 3
    print(f"CPU nanoseconds per request, for {requests} requests: old, new, and their ratio")

    for name, header, line in TRACES:
        with tempfile.TemporaryDirectory() as folder:
            trace = Path(folder, name)
            write_trace(trace, header, line, requests)
            runs = [[measure(build, trace) for build in builds] for _ in range(rounds)]

        if len({checksum for run in runs for _, checksum in run}) > 1:
            sys.exit(f"The builds find different requests in {name}.")
        old, new = (min(seconds for seconds, _ in of_build) * 1e9 / requests for of_build in zip(*runs, strict=True))
        print(f"{name:13} {old:7.0f} {new:7.0f} {new / old:6.2f}", flush=True)


if __name__ == "__main__":
    main()
