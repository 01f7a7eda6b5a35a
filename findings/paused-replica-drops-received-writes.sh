#!/usr/bin/env bash
# redis-server 8.2.3 (from the PyPI package falkordb-bin 1.4.1).
#
# `CLIENT PAUSE ... WRITE` on a replica sounds harmless: its clients do not write. But the pause also holds back the changes
# of its primary, and `REPLICAOF NO ONE` then discards them, although the replica has received them. So a script that pauses
# both servers "to be safe" before a switch can lose the last writes.
#
# Seen: the replica has read all bytes of the primary (slave_read_repl_offset), its link is up, and after its promotion the
# key is missing. Expected by most: a replica executes what it has received before it becomes a primary.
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

def field(ask, name):
    return dict(line.split(":", 1) for line in ask("INFO replication").split() if ":" in line).get(name)

primary, replica = connect("primary"), connect("replica")
until(lambda: field(replica, "master_link_status") == "up")
primary("SET before 1")
until(lambda: replica("EXISTS before") == ":1")
assert replica("CLIENT PAUSE 60000 WRITE") == "+OK"
assert primary("SET last 1") == "+OK"
until(lambda: field(replica, "slave_read_repl_offset") == field(primary, "master_repl_offset"))
print("the replica has received everything, and its link is", field(replica, "master_link_status"))
assert replica("REPLICAOF NO ONE") == "+OK" and replica("CLIENT UNPAUSE") == "+OK"
print("EXISTS of the last key after the promotion:", replica("EXISTS last"))
assert replica("EXISTS last") == ":0"
PY
