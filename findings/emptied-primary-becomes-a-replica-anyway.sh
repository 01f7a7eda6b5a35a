#!/usr/bin/env bash
# Redis 8.8.0 and Valkey 9.1.0. Needs micromamba.
#
# Two primaries form a cluster with `cluster-allow-replica-migration no`. One has all slots, and gives them to the other in
# one atomic slot migration.
#
# Seen: on Redis, the source becomes a replica of the target. On Valkey, it stays a primary without slots.
# Expected by most: the directive keeps an emptied primary from becoming a replica, and copying the data back.
set -euo pipefail
dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -p "$@"; }
await() {
  for _ in $(seq 300); do
    [[ $(cli "${@:2}" 2>/dev/null) == *$1* ]] && return
    sleep 0.1
  done
  return 1
}

target=$((12000 + RANDOM % 8000))
roles=()
for name in redis valkey; do
  source=$((target + 1)) target=$((target + 2))
  for port in "$source" "$target"; do
    mkdir "$dir/$port"
    "$dir/$name/bin/$name-server" --bind 127.0.0.1 --port "$port" --dir "$dir/$port" --save '' \
      --cluster-enabled yes --cluster-allow-replica-migration no >"$dir/$port/log" &
    servers+=($!)
    await PONG "$port" PING
  done
  id=$(cli "$target" CLUSTER MYID)
  cli "$source" CLUSTER ADDSLOTSRANGE 0 16383 >/dev/null
  cli "$target" CLUSTER MEET 127.0.0.1 "$source" >/dev/null
  await "$id" "$source" CLUSTER NODES
  await cluster_state:ok "$source" CLUSTER INFO
  await cluster_state:ok "$target" CLUSTER INFO

  if [[ $name == redis ]]; then
    cli "$target" CLUSTER MIGRATION IMPORT 0 16383 >/dev/null
  else
    cli "$source" CLUSTER MIGRATESLOTS SLOTSRANGE 0 16383 NODE "$id" >/dev/null
  fi
  await MOVED "$source" GET key
  roles+=("$(cli "$source" ROLE | sed -n 1p)")
done

echo "role of the source on Redis and on Valkey: ${roles[*]}"
[[ ${roles[*]} == "slave master" ]]
