#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# An operator has disabled RESTORE on the nodes of a cluster, with rename-command. A slot with a string and a small hash moves
# by CLUSTER MIGRATION IMPORT. The source sends the hash as RESTORE.
#
# Seen: the target logs the error and goes on. The migration is "completed" without a last_error, the source deletes its keys,
# and the hash is gone from the cluster.
# Expected by most: an atomic migration moves all keys or fails. MIGRATE keeps a key that the target refuses.
set -euo pipefail
dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
source=21871 target=21872

ask() { "$dir/redis/bin/redis-cli" -p "$@"; }
# Waits until a reply matches a pattern.
await() {
  for _ in $(seq 300); do
    [[ $(ask "${@:2}" 2>&1) =~ $1 ]] && return
    sleep 0.1
  done
  return 1
}

for port in $source $target; do
  mkdir "$dir/$port"
  "$dir/redis/bin/redis-server" --port "$port" --dir "$dir/$port" --save '' --cluster-enabled yes \
    --rename-command RESTORE '' >"$dir/$port/log" &
  servers+=($!)
  await PONG "$port" PING
done
ask $source CLUSTER ADDSLOTSRANGE 0 8000
ask $target CLUSTER ADDSLOTSRANGE 8001 16383
ask $source CLUSTER MEET 127.0.0.1 $target
await cluster_state:ok $source CLUSTER INFO
await cluster_state:ok $target CLUSTER INFO
ask $source SET '{b}string' 1
ask $source HSET '{b}hash' field 1
ask $target CLUSTER MIGRATION IMPORT 3300 3300
await completed $target CLUSTER MIGRATION STATUS ALL
await MOVED $source EXISTS '{b}hash'
[[ $(ask $target EXISTS '{b}string') == 1 ]]
[[ $(ask $target EXISTS '{b}hash') == 0 ]]
grep CRITICAL "$dir/$target/log"
