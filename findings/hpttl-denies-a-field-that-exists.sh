#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba and Python 3.
#
# A key and a hash field get the same expiry time. A client reads both in one transaction, again and again, until they are gone.
#
# Seen: in the millisecond of the expiry time, HGET returns the value and HEXISTS returns 1, but HPTTL returns -2, which
# means that there is no such field. PTTL of the key returns 0.
# Expected by most: the commands of one transaction agree on whether a field exists, and HPTTL returns 0 like PTTL.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
for _ in $(seq 300); do
  [[ -S $dir/socket ]] && break
  sleep 0.1
done

python3 - "$dir/socket" <<'PYTHON'
import socket, sys, time

connection = socket.socket(socket.AF_UNIX)
connection.connect(sys.argv[1])
lines = connection.makefile()

def read():
    line = lines.readline().strip()
    if line[0] == "*":
        return [read() for _ in range(int(line[1:]))]
    if line[0] == "$":
        return None if line == "$-1" else lines.readline().strip()
    return int(line[1:]) if line[0] == ":" else line

def transaction(*commands):
    commands = ["MULTI", *commands, "EXEC"]
    connection.sendall("".join(command + "\r\n" for command in commands).encode())
    return [read() for _ in commands][-1]

seen = []
while len(seen) < 100:
    at = int(time.time() * 1000) + 5
    transaction(f"SET key v PXAT {at}", f"HSETEX hash PXAT {at} FIELDS 1 field v")
    while True:
        ttl, *field = transaction("PTTL key", "HGET hash field", "HEXISTS hash field", "HPTTL hash FIELDS 1 field")
        if ttl < 0:
            break
        if ttl == 0:
            seen.append(field)
print("HGET, HEXISTS and HPTTL while PTTL is 0:", seen[0])
assert all(field == ["v", 1, [-2]] for field in seen), seen
PYTHON
