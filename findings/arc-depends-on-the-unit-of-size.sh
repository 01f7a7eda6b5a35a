#!/usr/bin/env bash
# libCacheSim 0.3.5. Needs python3 with venv.
#
# A workload in which recency matters is replayed twice. First all objects have 1 byte, and the cache has 100 bytes.
# Then all objects have 4,096 bytes, and the cache has 409,600. Both caches hold exactly 100 objects.
#
# Seen: LRU has the same hits in both runs, but ARC loses most of its hits in the second. A ghost hit moves its target
# by about one byte instead of one object, so with real sizes ARC hardly adapts.
# Expected by most: the miss ratio does not depend on the unit in which equal objects are measured.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install -q libcachesim==0.3.5
"$dir/venv/bin/python" - <<'END'
import libcachesim as lcs

# Each key is read twice, with about 60 other keys in between.
keys = [key for step in range(1, 2000) for key in (step + 30, step)]
# Before that, 90 other keys are read twice, which fills the list of frequent keys.
keys = 2 * list(range(10_000, 10_090)) + keys


def hits(policy, size):
    cache, request, count = policy(100 * size, hashpower=12), lcs.Request(), 0
    for key in keys:
        request.obj_id, request.obj_size = key, size
        count += cache.get(request)
    return count


lru, arc = ([hits(policy, size) for size in (1, 4096)] for policy in (lcs.LRU, lcs.ARC))
print("hits with objects of 1 and 4,096 bytes: LRU", lru, "ARC", arc)
assert lru[0] == lru[1] and arc[1] < arc[0] / 2
END
