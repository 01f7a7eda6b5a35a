#!/usr/bin/env bash
# libCacheSim 0.3.5. Needs python3 with venv.
#
# A loop over 110 objects runs 200 times through LIRS with room for 100. In the first run the cache starts empty. In the
# second, 100 other objects are read once before the loop, and never again.
#
# Seen: 89 % hits in the first run, and not a single hit in the second. LIRS remembers only about as many evicted objects
# as the cache holds, so it forgets each object of the loop just before it returns, and the 100 dead objects stay.
# Expected by most: LIRS is known for loops, and adapts after one or two passes.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install -q libcachesim==0.3.5
"$dir/venv/bin/python" - <<'END'
import libcachesim as lcs

loop = 200 * list(range(1, 111))


def hits(keys):
    cache, request, count = lcs.LIRS(100, hashpower=12), lcs.Request(), 0
    for key in keys:
        request.obj_id, request.obj_size = key, 1
        count += cache.get(request)
    return count


empty, full = hits(loop), hits(list(range(1000, 1100)) + loop)
print(f"hits of {len(loop)} reads: {empty} if the cache starts empty, {full} if it starts full")
assert empty > 0.85 * len(loop) and full == 0
END
