#!/usr/bin/env bash
# Redis 8.8.0 and Valkey 9.1. Needs micromamba.
#
# A field of a watched hash expires, and active expiry has not removed it yet. DEBUG turns that off to widen the window.
#
# Seen: both servers run the transaction. On Redis, HEXPIRE then brings the field back.
# Expected by most: the transaction is aborted, as for an expired key, and the field stays gone.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }

start() {
  "$dir/$1/bin/$1-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' --enable-debug-command yes >>"$dir/log" &
  server=$!
  for _ in $(seq 300); do
    [[ $(cli PING 2>/dev/null) == PONG ]] && break
    sleep 0.1
  done
}

seen=
for program in redis valkey; do
  start $program
  cli DEBUG SET-ACTIVE-EXPIRE 0 >/dev/null
  cli HSET user name ann token secret >/dev/null
  ran=$({
    printf 'HPEXPIRE user 1000 FIELDS 1 token\nWATCH user\n'
    sleep 2
    printf 'MULTI\nECHO ran\nEXEC\n'
  } | cli | tail -1)
  seen+="$program: $ran, HEXPIRE $(cli HEXPIRE user 100 FIELDS 1 token); "
  cli SHUTDOWN
  wait
  server=
done

echo "$seen"
[[ $seen == "redis: ran, HEXPIRE 1; valkey: ran, HEXPIRE -2; " ]]
