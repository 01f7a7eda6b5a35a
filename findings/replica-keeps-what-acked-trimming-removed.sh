#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A group reads all 1,000 entries of a stream, and acknowledges all but the first. Then the primary runs XTRIM with
# MINID ~ 901 and ACKED.
#
# Seen: the primary has 101 entries left. Its replica confirms the write, and still has all 1,000.
# Expected by most: approximate trimming is propagated in an exact form, so both have the same entries.
set -euo pipefail
dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null

start() {
  mkdir "$dir/$1"
  "$dir/redis/bin/redis-server" --unixsocket "$dir/$1/socket" --dir "$dir/$1" --save '' "${@:2}" >"$dir/$1/log" &
  servers+=($!)
}
cli() { "$dir/redis/bin/redis-cli" -s "$dir/$1/socket" "${@:2}"; }

port=$((20000 + RANDOM % 10000))
start primary --bind 127.0.0.1 --port "$port" --repl-diskless-sync-delay 0
start replica --port 0 --replicaof 127.0.0.1 "$port"
for _ in $(seq 300); do
  [[ $(cli replica INFO replication 2>/dev/null) == *master_link_status:up* ]] && break
  sleep 0.1
done

confirmed=$({
  seq -f "XADD jobs %g a b" 1000
  echo "XGROUP CREATE jobs workers 0"
  echo "XREADGROUP GROUP workers one STREAMS jobs >"
  seq -f "XACK jobs workers %g" 2 1000
  echo "XTRIM jobs MINID ~ 901 ACKED"
  echo "WAIT 1 30000"
} | cli primary | tail -n 1)

lengths="$(cli primary XLEN jobs) $(cli replica XLEN jobs)"
echo "replicas that confirm: $confirmed; entries on the primary and on the replica: $lengths"
[[ $confirmed == 1 && $lengths == "101 1000" ]]
