#!/usr/bin/env bash
# redis-py 7.1.0 and 8.2.1 with Redis 8.8.0. Needs micromamba, and python3 with pip. Takes a minute and a half.
#
# A client with default options calls blpop("jobs", timeout=6) on an empty list of a healthy server.
#
# Seen: version 7.1.0 sends one BLPOP, and returns None after six seconds. Version 8.2.1 gives up on the socket after five seconds,
# whatever timeout the command has. It sends BLPOP eleven times, and raises TimeoutError after about a minute.
# Expected by most: None after six seconds, unless the caller has set a shorter socket_timeout.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
port=21876

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port $port --bind 127.0.0.1 --dir "$dir" --save '' >"$dir/log" &
server=$!
until [[ $("$dir/redis/bin/redis-cli" -p $port PING 2>&1) == PONG ]]; do kill -0 "$server"; sleep 0.1; done

for version in 7.1.0 8.2.1; do
  python3 -m pip install -q --disable-pip-version-check --target "$dir/$version" redis==$version
  PYTHONPATH=$dir/$version python3 - $port <<'PYTHON'
import sys
import time

import redis

client = redis.Redis("127.0.0.1", int(sys.argv[1]))
with client.monitor() as monitor:
    start = time.monotonic()
    try:
        outcome = client.blpop("jobs", timeout=6)
    except redis.TimeoutError:
        outcome = "TimeoutError"
    seconds = time.monotonic() - start

    client.echo("end")
    calls = list(iter(lambda: monitor.next_command()["command"], "ECHO end")).count("BLPOP jobs 6")
print(f"{redis.__version__}: {outcome} after {seconds:.0f} seconds and {calls} BLPOP")
assert (outcome, calls) == {"7.1.0": (None, 1), "8.2.1": ("TimeoutError", 11)}[redis.__version__]
PYTHON
done
