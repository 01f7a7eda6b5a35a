#!/usr/bin/env bash
# Redis 8.8.0 and Valkey 9.1.0. Needs micromamba.
#
# A primary with an AOF and its replica go down. The replica is back first, without its files. It has no keys, and reports
# `master_link_down_since_seconds:-1`, which means that it has never reached its primary. Then the primary returns.
#
# Seen: the sentinel promotes the empty replica. The old primary copies it, and loses all keys.
# Expected by most: the sentinel skips a replica that has been disconnected for too long, and "always" is too long.
set -euo pipefail
dir=$(mktemp -d)
declare -A pid
trap 'kill -9 "${pid[@]}"; wait 2>/dev/null; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -p "$@"; }
await() {
  for _ in $(seq 600); do
    [[ $(cli "${@:2}" 2>/dev/null) == *$1* ]] && return
    sleep 0.1
  done
  return 1
}
start() {
  mkdir -p "$dir/$1"
  "$dir/$name/bin/$name-server" "${@:2}" --bind 127.0.0.1 --port "$1" --dir "$dir/$1" >>"$dir/log" &
  pid[$1]=$!
  await PONG "$1" PING
}

sentinel=$((12000 + RANDOM % 8000))
keys=()
for name in redis valkey; do
  primary=$((sentinel + 1)) replica=$((sentinel + 2)) sentinel=$((sentinel + 3))
  start "$primary" --appendonly yes --repl-diskless-sync-delay 0
  cli "$primary" SET order paid >/dev/null
  start "$replica" --replicaof 127.0.0.1 "$primary"
  await master_link_status:up "$replica" INFO replication
  printf 'sentinel monitor db 127.0.0.1 %s 1\nsentinel down-after-milliseconds db 2000\n' "$primary" >"$dir/$name.conf"
  start "$sentinel" "$dir/$name.conf" --sentinel
  await ok "$sentinel" SENTINEL REPLICAS db

  kill -9 "${pid[$primary]}" "${pid[$replica]}"
  wait "${pid[$primary]}" "${pid[$replica]}" 2>/dev/null || true
  rm -r "${dir:?}/$replica"
  start "$replica" --replicaof 127.0.0.1 "$primary"
  await role:master "$replica" INFO replication
  start "$primary" --appendonly yes
  await master_link_status:up "$primary" INFO replication
  keys+=("$(cli "$primary" DBSIZE)")
done

echo "keys of the old primary on Redis and on Valkey: ${keys[*]}"
[[ ${keys[*]} == "0 0" ]]
