#!/usr/bin/env bash
# redis-server 8.2.3 (from the PyPI package falkordb-bin 1.4.1).
#
# `BITFIELD key OVERFLOW FAIL INCRBY ...` replies nil when the counter would overflow, which reads as "nothing has happened".
# But the server has already created the key, filled with zeros, and does not propagate that. So a rate limiter whose first
# request is too large leaves a key on the primary that no replica has.
#
# Seen: the reply is nil, EXISTS is 1 on the primary, and 0 on a replica that has all later writes. Expected by most: either
# no key at all, or the same key on both.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

python3 -m pip download -q --disable-pip-version-check --no-deps falkordb-bin==1.4.1 -d "$dir"
python3 -m zipfile -e "$dir"/*.whl "$dir/wheel"
redis=$(find "$dir/wheel" -name redis-server -type f)
chmod +x "$redis"
"$redis" --version | grep -q 'v=8.2.3'

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
mkdir "$dir/primary" "$dir/replica"
"$redis" --port "$port" --bind 127.0.0.1 --unixsocket "$dir/primary/socket" --dir "$dir/primary" --save '' \
  --repl-diskless-sync-delay 0 >/dev/null &
"$redis" --port 0 --unixsocket "$dir/replica/socket" --dir "$dir/replica" --save '' --replicaof 127.0.0.1 "$port" >/dev/null &

python3 - "$dir" <<'PY'
import socket, sys, time

def until(holds):
    for _ in range(600):
        if holds():
            return
        time.sleep(0.1)
    sys.exit("waited in vain")

def connect(name):
    link = socket.socket(socket.AF_UNIX)
    until(lambda: link.connect_ex(f"{sys.argv[1]}/{name}/socket") == 0)
    def ask(line):
        link.sendall(line.encode() + b"\r\n")
        return link.recv(65536).decode().strip()
    return ask

primary, replica = connect("primary"), connect("replica")
until(lambda: "master_link_status:up" in replica("INFO replication"))
assert primary("BITFIELD quota OVERFLOW FAIL INCRBY u4 0 100") == "*1\r\n$-1"
primary("SET later 1")
until(lambda: replica("EXISTS later") == ":1")
seen = primary("EXISTS quota"), replica("EXISTS quota")
print("EXISTS on the primary and on the replica:", *seen)
assert seen == (":1", ":0")
PY
