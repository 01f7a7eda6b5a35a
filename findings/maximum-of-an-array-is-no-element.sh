#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A client stores prices in an array, and asks AROP for the highest one.
#
# Seen: the maximum of 80.17 is 80.17, but that of 80.19 is 80.189999999999998, which no element has. Redis keeps a float as a double
# if the two lowest bits of that are 0, and parses all others with 80 bits. So about one price in four is changed.
# Expected by most: MAX replies one of the elements, or at least rounds all of them alike.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
until [[ -S $dir/socket ]]; do sleep 0.1; done

# Prints a reply, and fails unless it is the first argument.
expect() {
  reply=$("$dir/redis/bin/redis-cli" -s "$dir/socket" "${@:2}" | xargs)
  echo "${*:2}: $reply"
  [[ $reply == "$1" ]]
}

expect 2 ARSET k 0 80.17 80.19
expect 80.17 AROP k 0 0 MAX
expect 80.189999999999998 AROP k 0 1 MAX
expect 80.19 ARGET k 1
