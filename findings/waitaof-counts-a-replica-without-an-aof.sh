#!/usr/bin/env bash
# Redis 8.8.0 and Valkey 9.1.0. Needs micromamba; Linux.
#
# A primary without an AOF has never had a replica. A client writes a key, and calls `WAITAOF 0 1` to learn when the write
# is on the disk of a replica. Then the first replica attaches. It has no AOF either.
#
# Seen: WAITAOF counts that replica, although no AOF has the write. For the client's next write, it counts none.
# Expected by most: WAITAOF counts none for both writes.
set -euo pipefail
dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null
port=$((20000 + RANDOM % 10000))
say() { "$dir/redis/bin/redis-cli" -p "$port" "$@"; }

for name in redis valkey; do
    port=$((port + 2))
    server=("$dir/$name/bin/$name-server" --bind 127.0.0.1 --dir "$dir/$name" --save '' --appendonly no --logfile log)
    "${server[@]}" --port "$port" --repl-diskless-sync-delay 0 &
    servers+=($!)
    until [[ $(say PING 2>/dev/null) == PONG ]]; do kill -0 "$!"; sleep 0.1; done

    printf '%s\n' 'SET first 1' 'WAITAOF 0 1 30000' 'SET second 1' 'WAITAOF 0 1 2000' | say >"$dir/replies" &
    client=$!
    until [[ $(say EXISTS first) == 1 ]]; do sleep 0.1; done
    "${server[@]}" --port $((port + 1)) --replicaof 127.0.0.1 "$port" &
    servers+=($!)
    wait "$client"

    first=$(sed -n 3p "$dir/replies")
    second=$(sed -n 6p "$dir/replies")
    echo "$name: WAITAOF counts $first replica for the first write, and $second for the second"
    [[ $first == 1 && $second == 0 ]]
done
