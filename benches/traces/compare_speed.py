#!/usr/bin/env python3
"""Compares the CPU time and the peak memory of one replay with libCacheSim's. Needs Linux and GNU time.

    python3 -m venv venv && venv/bin/pip install libcachesim==0.3.5 numpy
    venv/bin/python benches/traces/compare_speed.py target/release/dovetail-bench [ROUNDS]

Each replay is a whole process. The programs take turns, and the table has the medians. Two choices favour libCacheSim:
it is told the number of keys, so its hash table fits the cache, and the trace that it maps does not count as its memory.
"""

import pathlib
import statistics
import subprocess
import sys
import tempfile

import numpy

POLICIES = {"LRU": "exact-lru", "FIFO": "fifo", "Sieve": "sieve", "S3FIFO": "s3fifo"}
REQUESTS, RANKS, SKEW = 15_000_000, 12_000_000, 0.8
REPLAY = """
import sys, libcachesim as lcs
assert lcs.__version__ == "0.3.5"
policy, size, path = sys.argv[1], int(sys.argv[2]), sys.argv[3]
cache = getattr(lcs, policy)(size, hashpower=size.bit_length() + 1)
cache.process_trace(lcs.TraceReader(path, lcs.TraceType.ORACLE_GENERAL_TRACE))
"""


def write_trace(path):
    """Writes Zipf-like requests for objects of size 1. Returns the number of keys."""
    records = numpy.zeros(REQUESTS, dtype=[("time", "<u4"), ("key", "<u8"), ("size", "<u4"), ("next", "<i8")])
    records["key"] = numpy.random.default_rng(1).random(REQUESTS) ** (1 / (1 - SKEW)) * RANKS + 1
    records["size"], records["next"] = 1, -1
    records.tofile(path)
    return numpy.count_nonzero(numpy.bincount(records["key"].astype(int)))


def measure(command, folder):
    """The CPU seconds and the peak resident MB of a command."""
    timed = ["/usr/bin/time", "--format=%U %S %M", *command]
    output = subprocess.run(timed, cwd=folder, check=True, capture_output=True, text=True).stderr
    user, system, kib = map(float, output.split()[-3:])
    return user + system, kib * 1024 / 1e6


bench = pathlib.Path(sys.argv[1]).resolve()
rounds = int(sys.argv[2]) if len(sys.argv) > 2 else 5
with tempfile.TemporaryDirectory() as folder:
    trace = pathlib.Path(folder, "zipf.oracleGeneral")
    keys = write_trace(trace)
    print(f"{REQUESTS} requests for {keys} keys; CPU seconds, peak MB, and both relative to libCacheSim")

    for percent in [10, 0.1]:
        for theirs, ours in POLICIES.items():
            replay = [bench, "miss-ratio", f"trace={trace}", f"policy={ours}", f"cache={percent}%", "baselines=none", "--rounds=1"]
            commands = {
                "libCacheSim": [sys.executable, "-c", REPLAY, theirs, str(int(keys * percent / 100)), trace],
                "Dovetail": replay,
                "sample=1%": [*replay, "sample=1%"],
            }
            runs = [[measure(command, folder) for command in commands.values()] for _ in range(rounds)]
            medians = [[statistics.median(values) for values in zip(*of_command)] for of_command in zip(*runs)]
            medians[0][1] -= trace.stat().st_size / 1e6

            for name, (cpu, memory) in zip(commands, medians):
                ratios = f"{cpu / medians[0][0]:5.2f} {memory / medians[0][1]:5.2f}"
                print(f"{percent:4} % {theirs:7} {name:12} {cpu:6.2f} s {memory:6.1f} MB {ratios}", flush=True)
