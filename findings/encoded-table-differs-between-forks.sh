#!/usr/bin/env bash
# Valkey 9.1.0, beside Redis 8.8.0. Needs micromamba.
#
# A script encodes a table with four short field names by cjson.encode. Scripts use such text as an identity, for example
# as the member of a set of unique jobs.
#
# Seen: each server always gives the same text, but the two order the fields differently, because their Lua hashes strings
# with different functions. After a move from one to the other, a script does not find the members that it has stored.
# Expected by most: the order is unspecified, but the same in two servers that both embed Lua 5.1.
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
  "$dir/$1/bin/$1-cli" -s "$dir/$1.socket" EVAL 'return cjson.encode({id=1, name=2, queue=3, args=4})' 0 | tee "$dir/$1.reply"
  kill "$server"
  wait "$server" || true
}

ask redis 8.8.0
ask valkey 9.1.0
grep -qxF '{"id":1,"args":4,"name":2,"queue":3}' "$dir/redis.reply"
grep -qxF '{"id":1,"queue":3,"name":2,"args":4}' "$dir/valkey.reply"
