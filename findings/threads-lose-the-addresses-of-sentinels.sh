#!/usr/bin/env bash
# redis-py 8.1.0 with Redis 8.8.0. Needs micromamba, and python3 with pip.
#
# A Sentinel object has two addresses, and the first sentinel is down. Two threads ask for the primary at the same time.
#
# Seen: each thread moves the sentinel that has answered to the front of the shared list, and the second move overwrites the other
# address. The list then has the same sentinel twice, so the client never asks the first one again.
# Expected by most: a client that threads may share keeps the addresses that it was given.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

python3 -m pip install -q --disable-pip-version-check --target "$dir/python" redis==8.1.0
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

read -r primary down up < <(python3 -c '
import socket
print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]])')
await() { until [[ $(redis-cli -p "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.1; done; }
redis-server --port "$primary" --bind 127.0.0.1 --save '' >primary.log & pids+=($!)
echo "sentinel monitor db 127.0.0.1 $primary 1" >sentinel.conf
redis-server sentinel.conf --sentinel --port "$up" --bind 127.0.0.1 >sentinel.log & pids+=($!)
await "$up" $'flags\nmaster\n' SENTINEL MASTER db

PYTHONPATH=$dir/python python3 - "$down" "$up" <<'PYTHON'
import sys
from concurrent.futures import ThreadPoolExecutor

import redis

down, up = map(int, sys.argv[1:])
client = redis.Sentinel([("127.0.0.1", down), ("127.0.0.1", up)], sentinel_kwargs={"retry": None})


def addresses():
    ports = [sentinel.connection_pool.connection_kwargs["port"] for sentinel in client.sentinels]
    return ["first" if port == down else "second" for port in ports]


print("before:", addresses())
# The second sentinel takes a moment, so that both threads wait for it.
redis.Redis("127.0.0.1", up).client_pause(2000)
with ThreadPoolExecutor(2) as threads:
    list(threads.map(client.discover_master, ["db", "db"]))
print("after:", addresses())
assert addresses() == ["second", "second"]
PYTHON
