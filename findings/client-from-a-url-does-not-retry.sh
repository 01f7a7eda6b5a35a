#!/usr/bin/env bash
# redis-py 8.2.1 with Redis 8.8.0. Needs micromamba, and python3 with pip.
#
# A client with default options sends one INCRBY. A proxy lets the server run it, and closes the connection in place of the reply.
#
# Seen: Redis(host, port) sends the command again and returns 2. Redis.from_url() with the same address raises ConnectionError and
# leaves the counter at 1, and so does a client on a ConnectionPool. Only the first has the default policy for retries.
# Expected by most: the way in which the address is written does not decide whether a write can run twice.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

python3 -m pip install -q --disable-pip-version-check --target "$dir/python" redis==8.2.1
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
until [[ $("$dir/redis/bin/redis-cli" -s "$dir/socket" PING 2>&1) == PONG ]]; do kill -0 "$server"; sleep 0.1; done

PYTHONPATH=$dir/python python3 - "$dir/socket" <<'PYTHON'
import select
import socket
import sys
import threading

import redis

listener = socket.create_server(("127.0.0.1", 0))
host, port = listener.getsockname()
loses_next_reply = threading.Event()


def forward(client):
    with client, socket.socket(socket.AF_UNIX) as server:
        server.connect(sys.argv[1])
        while True:
            source = select.select([client, server], [], [])[0][0]
            data = source.recv(65536)
            if not data:
                return
            (server if source is client else client).sendall(data)
            if b"INCRBY" in data and loses_next_reply.is_set():
                loses_next_reply.clear()
                server.recv(65536)
                return


def accept():
    while True:
        threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()


def increment(name, client):
    loses_next_reply.set()
    try:
        outcome = client.incr(name)
    except redis.ConnectionError:
        outcome = "ConnectionError"
    counter = int(client.get(name))
    print(f"{name}: incr gives {outcome}, and the counter is {counter}")
    return outcome, counter


threading.Thread(target=accept, daemon=True).start()
pool = redis.ConnectionPool(host=host, port=port)
assert increment("Redis(host, port)", redis.Redis(host, port)) == (2, 2)
assert increment("Redis.from_url(url)", redis.Redis.from_url(f"redis://{host}:{port}")) == ("ConnectionError", 1)
assert increment("Redis(connection_pool=pool)", redis.Redis(connection_pool=pool)) == ("ConnectionError", 1)
PYTHON
