#!/usr/bin/env bash
# Valkey 9.1.0 and Redis 8.8.0. Needs micromamba.
#
# A replica gets a full resync of one key from a primary on the same machine, five times in a row.
#
# Seen: Valkey needs about a second each time. A background thread receives the snapshot within milliseconds, but the main thread
# looks for the result only once a second. With `repl-diskless-load swapdb` there is no such thread and no wait. Redis has none either.
# Expected by most: with `repl-diskless-sync-delay 0`, a full resync takes as long as saving, sending and loading the data.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null
cli() { "$dir/redis/bin/redis-cli" -p "$@"; }
await() { until [[ $(cli "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.01; done; }

# Starts a server on a free port, and sets `port`.
start() {
  port=$((20000 + RANDOM % 10000))
  while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
  mkdir "$dir/$port"
  "$@" --port "$port" --bind 127.0.0.1 --dir "$dir/$port" --save '' --repl-diskless-sync-delay 0 >"$dir/$port/log" &
  pids+=($!)
  await "$port" PONG PING
}

# Sets `median` to the milliseconds of a full resync.
measure() {
  start "$1"; local primary=$port
  start "$@"; local replica=$port times=() begin
  cli "$primary" SET key value >/dev/null
  for _ in 1 2 3 4 5; do
    # A promoted replica has a history of its own, so the next resync is a full one.
    cli "$replica" REPLICAOF NO ONE >/dev/null
    begin=$(date +%s%3N)
    cli "$replica" REPLICAOF 127.0.0.1 "$primary" >/dev/null
    await "$replica" master_link_status:up INFO replication
    times+=($(($(date +%s%3N) - begin)))
  done
  await "$primary" sync_full:5 INFO stats
  median=$(printf '%s\n' "${times[@]}" | sort -n | sed -n 3p)
  echo "${1##*/} ${*:2}: ${times[*]} ms"
}

measure "$dir/valkey/bin/valkey-server"; ((median > 700))
measure "$dir/valkey/bin/valkey-server" --repl-diskless-load swapdb; ((median < 500))
measure "$dir/redis/bin/redis-server"; ((median < 500))
