#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A hash field gets a TTL, and HPERSIST removes that TTL in time. After the old deadline, the server restarts from its AOF.
# A string gets the same treatment with PEXPIRE and PERSIST.
#
# Seen: the field exists before the restart, and is gone after it. The string survives.
# Expected by most: nothing expires while the AOF is replayed, so both survive.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }

start() {
  "$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' --appendonly yes >>"$dir/log" &
  server=$!
  for _ in $(seq 300); do
    [[ $(cli PING 2>/dev/null) == PONG ]] && break
    sleep 0.1
  done
}

start
cli >/dev/null <<'END'
HSET user name ann plan trial
HPEXPIRE user 2000 FIELDS 1 plan
HPERSIST user FIELDS 1 plan
SET plan trial
PEXPIRE plan 2000
PERSIST plan
END
sleep 2.5
before="$(cli HEXISTS user plan) $(cli EXISTS plan)"

cli SHUTDOWN
wait
start
sleep 1
after="$(cli HEXISTS user plan) $(cli EXISTS plan)"

echo "the field and the string exist before the restart: $before; after it: $after"
[[ $before == "1 1" && $after == "0 1" ]]
