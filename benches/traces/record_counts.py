#!/usr/bin/env python3
"""Prints libcachesim.txt: the hits of libCacheSim, with which a test compares those of the simulator.

    python3 -m venv venv && venv/bin/pip install libcachesim==0.3.5
    venv/bin/python benches/traces/record_counts.py > benches/traces/libcachesim.txt

It also needs the program zstd.
"""

import pathlib
import struct
import subprocess
import tempfile

import libcachesim as lcs

assert lcs.__version__ == "0.3.5"
# A trace, how many of its requests, which sizes its objects get, and the cache sizes.
CASES = [
    ("web12", 100_000, "unit", [137, 1375]),
    ("orm-busy", 100_000, "unit", [200, 2000]),
    ("web12", 100_000, "sized", [68_000, 680_000]),
    # 0.1, 1, 10 and 30 % of the bytes of all objects.
    ("cloudphysics-io", 113_872, "real", [2_029_769, 20_297_697, 202_976_972, 608_930_918]),
]
POLICIES = "FIFO LRU LFU Sieve Clock Belady TwoQ GDSF SLRU S3FIFO ARC LIRS WTinyLFU LHD Hyperbolic Random".split()


def requests_of(trace, count, sizes):
    """The key and the size of each request."""
    data = subprocess.check_output(["zstd", "-dc", pathlib.Path(__file__).with_name(f"{trace}.dvt.zst")])
    requests = struct.iter_unpack("<QI8x", data[32 : 32 + 20 * count])
    return [(key, key * 7919 % 1000 + 1 if sizes == "sized" else size) for key, size in requests]


def oracle_general(requests):
    """The requests in the binary format of libCacheSim."""
    next_use, records = {}, []
    for at, (key, size) in reversed(list(enumerate(requests))):
        records.append(struct.pack("<IQIq", at, key + 1, size, next_use.get(key, -1)))
        next_use[key] = at + 1
    return b"".join(reversed(records))


print("# Written by record_counts.py: trace, sizes, cache size, policy, hits")
for trace, count, sizes, capacities in CASES:
    requests = requests_of(trace, count, sizes)
    with tempfile.NamedTemporaryFile() as file:
        file.write(oracle_general(requests))
        file.flush()
        for capacity in capacities:
            for policy in POLICIES:
                reader = lcs.TraceReader(file.name, lcs.TraceType.ORACLE_GENERAL_TRACE)
                miss_ratio, _ = getattr(lcs, policy)(capacity, hashpower=16).process_trace(reader)
                print(trace, sizes, capacity, policy, round((1 - miss_ratio) * len(requests)), flush=True)
