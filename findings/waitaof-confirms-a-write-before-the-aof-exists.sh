#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba; Linux.
#
# A client writes a key, switches the AOF on with CONFIG SET, and calls `WAITAOF 1 0 0` to learn when its write is on
# disk. The key is only in the first base file, which a child is still writing. `rdb-key-save-delay` stands in for a
# large dataset. Then the server crashes.
#
# Seen: WAITAOF replies at once that the local AOF has the write, and the key is gone after the restart.
# Expected by most: WAITAOF waits until the base file is on disk.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill -9 "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
say() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }
start() {
    "$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' "$@" >>"$dir/log" &
    server=$!
    until [[ $(say PING 2>/dev/null) == PONG ]]; do kill -0 "$server"; sleep 0.1; done
}

start --rdb-key-save-delay 60000000
synced=$(printf '%s\n' 'SET order paid' 'CONFIG SET appendonly yes' 'WAITAOF 1 0 0' | say | sed -n 3p)
child=$(sed -n 's/.*rewriting started by pid //p' "$dir/log")
kill -9 "$server" "$child"
wait "$server" 2>/dev/null || true

start --appendonly yes
left=$(say EXISTS order)
echo "WAITAOF, local: $synced; the key exists after the restart: $left"
[[ $synced == 1 && $left == 0 ]]
