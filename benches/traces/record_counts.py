#!/usr/bin/env python3
"""Prints libcachesim.txt: the hits of libCacheSim, with which a test compares those of the simulator.

    python3 -m venv venv && venv/bin/pip install libcachesim==0.3.5
    venv/bin/python benches/traces/record_counts.py > benches/traces/libcachesim.txt

It also needs the program zstd.
"""

import pathlib
import struct
import subprocess

import libcachesim as lcs

assert lcs.__version__ == "0.3.5"
REQUESTS = 100_000
# A trace, whether its objects get sizes, and the cache sizes.
CASES = [("web12", False, [137, 1375]), ("orm-busy", False, [200, 2000]), ("web12", True, [68_000, 680_000])]
POLICIES = ["FIFO", "LRU", "LFU", "Sieve", "ARC", "Belady", "LIRS", "S3FIFO", "WTinyLFU", "Hyperbolic", "Random"]


def keys_of(trace):
    data = subprocess.check_output(["zstd", "-dc", pathlib.Path(__file__).with_name(f"{trace}.dvt.zst")])
    return [key for (key,) in struct.iter_unpack("<Q12x", data[32 : 32 + 20 * REQUESTS])]


def hits(cache, keys, is_sized):
    last, next_uses = {}, []
    for at in reversed(range(len(keys))):
        next_uses.append(last.get(keys[at], 2**63 - 1))
        last[keys[at]] = at + 1
    request, count = lcs.Request(), 0
    for at, (key, next_use) in enumerate(zip(keys, reversed(next_uses))):
        request.obj_id = key + 1
        request.obj_size = key * 7919 % 1000 + 1 if is_sized else 1
        request.clock_time = at
        request.next_access_vtime = next_use
        count += cache.get(request)
    return count


print("# Written by record_counts.py: trace, sizes, cache size, policy, hits")
for trace, is_sized, capacities in CASES:
    keys = keys_of(trace)
    for capacity in capacities:
        for policy in POLICIES:
            count = hits(getattr(lcs, policy)(capacity, hashpower=16), keys, is_sized)
            print(trace, "sized" if is_sized else "unit", capacity, policy, count, flush=True)
