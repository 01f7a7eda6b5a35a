#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# Three ordinary sequences of writes, and then a clean restart from the AOF:
# 1. A producer resends XADD with IDMP after a rewrite, and two other entries follow. The idempotent ID expires.
# 2. A producer uses an idempotent ID again after it has expired.
# 3. A hash field with a short TTL is incremented, and then gets a long TTL.
#
# Seen: 1. the resent entry exists twice, and the later ones are gone; 2. the second entry is gone; 3. the counter is 1, not 6.
# Expected by most: the same data as before the restart.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null

cli() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }

start() {
  "$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' --appendonly yes --stream-idmp-duration 2 >>"$dir/log" &
  server=$!
  for _ in $(seq 300); do
    [[ $(cli PING 2>/dev/null) == PONG ]] && break
    sleep 0.1
  done
}

texts() { cli XRANGE "$1" - + | grep -A1 -x text | grep -v -x -e text -e -- | paste -sd,; }
state() { echo "$(texts resent) $(texts reused) $(cli HGET user visits)"; }

start
cli >/dev/null <<'END'
XADD resent IDMP producer a * text one
BGREWRITEAOF
XADD resent IDMP producer a * text one
XADD resent * text two
XADD resent * text three
XADD reused IDMP producer a * text one
HSET user name ann visits 5
HPEXPIRE user 2000 FIELDS 1 visits
HINCRBY user visits 1
HEXPIRE user 1000 FIELDS 1 visits
END
sleep 5
cli XADD reused IDMP producer a '*' text two >/dev/null
before=$(state)

cli SHUTDOWN
wait
start
after=$(state)

echo "before the restart: $before; after it: $after"
[[ $before == "one,two,three one,two 6" && $after == "one,one one 1" ]]
