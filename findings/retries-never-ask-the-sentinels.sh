#!/usr/bin/env bash
# redis-py 8.1.0 with Redis 8.8.0. Needs micromamba, and python3 with pip.
#
# A client from `Sentinel.master_for` may retry ten times. Its server becomes a replica, and the sentinel already names the new primary.
#
# Seen: all retries reconnect to the former primary, and the command fails. The next command asks the sentinel, and succeeds.
# Expected by most: a retry looks for the primary again, so that retries carry a command through a failover.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

python3 -m pip install -q --disable-pip-version-check --target "$dir/python" redis==8.1.0
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

read -r old new sentinel < <(python3 -c '
import socket
print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]])')
await() { until [[ $(redis-cli -p "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.1; done; }
for port in "$old" "$new"; do
    redis-server --port "$port" --bind 127.0.0.1 --save '' >"$port.log" & pids+=($!)
    await "$port" PONG PING
done
echo "sentinel monitor db 127.0.0.1 $old 1" >sentinel.conf
redis-server sentinel.conf --sentinel --port "$sentinel" --bind 127.0.0.1 >sentinel.log & pids+=($!)
await "$sentinel" $'flags\nmaster\n' SENTINEL MASTER db

PYTHONPATH=$dir/python python3 - "$old" "$new" "$sentinel" <<'PYTHON'
import sys

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

old, new, port = map(int, sys.argv[1:])
sentinel = redis.Sentinel([("127.0.0.1", port)])
client = sentinel.master_for("db", retry=Retry(ConstantBackoff(0.1), 10))
client.set("key", 1)

former = redis.Redis("127.0.0.1", old)
former.replicaof("127.0.0.1", new)
sentinel.sentinel_remove("db")
sentinel.sentinel_monitor("db", "127.0.0.1", new, 1)
assert sentinel.discover_master("db") == ("127.0.0.1", new)

try:
    client.set("key", 2)
    sys.exit("a retry has found the new primary")
except redis.ConnectionError as error:
    refusals = former.info("errorstats")["errorstat_READONLY"]["count"]
    print(f"{error}: it has refused {refusals} attempts")
assert refusals == 11
print("the next command:", client.set("key", 3))
PYTHON
