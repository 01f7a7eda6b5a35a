#!/usr/bin/env bash
# Valkey 9.1.0, beside Redis 8.8.0. Needs micromamba.
#
# A client adds a member to a sorted set, with a score in the hexadecimal notation of C, as printf writes it for %a.
# redis-benchmarks-specification 0.3.47 has a scenario for such scores: 1key-load-zset-with-5-elements-parsing-hexa-score.
#
# Seen: Redis stores the score. Valkey replies with an error, so on Valkey that scenario measures error replies.
# Expected by most: a fork of Redis reads the same numbers as Redis.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT

# Writes the reply of a server into a file of its name.
ask() {
  micromamba create -q -y -p "$dir/$1" -c conda-forge "$1-server=$2" >/dev/null
  "$dir/$1/bin/$1-server" --port 0 --unixsocket "$dir/$1.socket" --dir "$dir" --save '' >"$dir/log" &
  server=$!
  until [[ -S $dir/$1.socket ]]; do sleep 0.1; done
  "$dir/$1/bin/$1-cli" -s "$dir/$1.socket" ZADD z INCR 0x1p+1 member | tee "$dir/$1.reply"
  kill "$server"
  wait "$server" || true
}

ask redis 8.8.0
ask valkey 9.1.0
grep -qx 2 "$dir/redis.reply"
grep -q 'not a valid float' "$dir/valkey.reply"
