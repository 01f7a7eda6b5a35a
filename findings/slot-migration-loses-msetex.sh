#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A client writes with SET and with MSETEX to a slot that is moving by CLUSTER MIGRATION IMPORT. Both are acknowledged.
# rdb-key-save-delay only makes the snapshot last as long as that of a large slot.
#
# Seen: the migration is "completed", and neither node logs an error. The target has the value of SET. The key of MSETEX has
# its old value again, because the source never sends that command.
# Expected by most: every acknowledged write to the slot reaches the target.
set -euo pipefail
dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
source=21873 target=21874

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
    --rdb-key-save-delay 2000000 >"$dir/$port/log" &
  servers+=($!)
  await PONG "$port" PING
done
ask $source CLUSTER ADDSLOTSRANGE 0 8000
ask $target CLUSTER ADDSLOTSRANGE 8001 16383
ask $source CLUSTER MEET 127.0.0.1 $target
await cluster_state:ok $source CLUSTER INFO
await cluster_state:ok $target CLUSTER INFO
ask $source SET '{b}msetex' old
ask $target CLUSTER MIGRATION IMPORT 3300 3300
await send-bulk-and-stream $source CLUSTER MIGRATION STATUS ALL
[[ $(ask $source SET '{b}set' new) == OK ]]
[[ $(ask $source MSETEX 1 '{b}msetex' new) == 1 ]]
await completed $target CLUSTER MIGRATION STATUS ALL
[[ $(ask $target GET '{b}set') == new ]]
[[ $(ask $target GET '{b}msetex') == old ]]
