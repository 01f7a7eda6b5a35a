#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba and python3.
#
# A replica gets a full resync through a proxy that flips one bit in a value. Both servers have `rdbchecksum yes`.
#
# Seen: with `repl-diskless-load swapdb`, the replica comes online and serves the wrong value. It has sent
# `REPLCONF rdb-no-compress 1 rdb-no-checksum 1`, so the snapshot has no checksum.
# Expected by most: `rdbchecksum yes` protects each snapshot, wherever the replica loads it from.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
cli() { "$dir/redis/bin/redis-cli" -p "$@"; }
await() { until [[ $(cli "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.05; done; }

choose_port() {
  port=$((20000 + RANDOM % 10000))
  while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
}

# Starts a server, and sets `port`.
start() {
  choose_port
  mkdir "$dir/$port"
  "$dir/redis/bin/redis-server" --port "$port" --bind 127.0.0.1 --dir "$dir/$port" --save '' \
    --rdbchecksum yes --repl-diskless-sync-delay 0 "$@" >"$dir/$port/log" &
  pids+=($!)
  await "$port" PONG PING
}

start; primary=$port
cli "$primary" SET account balance=100 >/dev/null

choose_port; proxy=$port
python3 -u - "$proxy" "$primary" >"$dir/traffic" <<'PYTHON' &
import contextlib, socket, sys, threading

def relay(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            print(data)
            target.sendall(data.replace(b"balance=100", b"balance=900"))
        target.shutdown(socket.SHUT_WR)

listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    ends = listener.accept()[0], socket.create_connection(("127.0.0.1", int(sys.argv[2])))
    for pair in ends, ends[::-1]:
        threading.Thread(target=relay, args=pair).start()
PYTHON
pids+=($!)
await "$proxy" PONG PING

start --repl-diskless-load swapdb --replicaof 127.0.0.1 "$proxy"; replica=$port
await "$replica" master_link_status:up INFO replication
echo "primary: $(cli "$primary" GET account), replica: $(cli "$replica" GET account)"
[[ $(cli "$replica" GET account) == balance=900 ]]
grep -o -m 1 rdb-no-checksum "$dir/traffic"
