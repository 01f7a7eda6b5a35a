#!/usr/bin/env bash
# Redis 8.8.0; Valkey 9.1.0 does what is expected. Needs micromamba.
#
# In a cluster, the primary A and its replica B go down, and the replica C takes over. A returns, and follows C. Then B
# returns, and happens to hear from A before any other node. The script freezes the other nodes for a moment to get that order.
#
# Seen: B stays a replica of the replica A. So it would not take over if C failed.
# Expected by most: B follows C, because a cluster has no chains of replicas.
set -euo pipefail
dir=$(mktemp -d)
declare -A pid
trap 'kill -9 "${pid[@]}"; wait 2>/dev/null; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -p "$@"; }
await() {
  for _ in $(seq 300); do
    [[ $(cli "${@:2}" 2>/dev/null) == *$1* ]] && return
    sleep 0.1
  done
  return 1
}
start() {
  mkdir -p "$dir/$1"
  "$dir/redis/bin/redis-server" --bind 127.0.0.1 --port "$1" --dir "$dir/$1" --save '' --cluster-enabled yes \
    --repl-diskless-sync-delay 0 >>"$dir/$1/log" &
  pid[$1]=$!
  await PONG "$1" PING
}

a=$((12000 + RANDOM % 8000))
b=$((a + 1)) c=$((a + 2))
for port in "$a" "$b" "$c"; do start "$port"; done
id_a=$(cli "$a" CLUSTER MYID) id_c=$(cli "$c" CLUSTER MYID)
cli "$a" CLUSTER ADDSLOTSRANGE 0 16383 >/dev/null
for port in "$b" "$c"; do
  cli "$port" CLUSTER MEET 127.0.0.1 "$a" >/dev/null
  await OK "$port" CLUSTER REPLICATE "$id_a"
  await master_link_status:up "$port" INFO replication
done
await "$id_c" "$b" CLUSTER REPLICAS "$id_a"

kill -9 "${pid[$a]}" "${pid[$b]}"
wait "${pid[$a]}" "${pid[$b]}" 2>/dev/null || true
cli "$c" CLUSTER FAILOVER TAKEOVER >/dev/null
start "$a"
await master_link_status:up "$a" INFO replication

kill -STOP "${pid[$c]}"
start "$b"
await "$id_a" "$b" CLUSTER REPLICAS "$id_c"
kill -CONT "${pid[$c]}"
sleep 20

follows=$(cli "$b" ROLE | sed -n 3p)
echo "A has port $a and the role $(cli "$a" ROLE | sed -n 1p). C has port $c. B follows port $follows."
[[ $follows == "$a" ]]
