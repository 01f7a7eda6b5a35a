#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A client searches an array with ARGREP RE for "cat", at the start of a word or with anything in front of it: (\<|x*)cat.
#
# Seen: only the elements in which a word begins with "cat" are found. Of two alternatives that can be empty, only the first counts,
# so swapping them changes the result. An anchor with ? behind it is required in the same way.
# Expected by most: the order of alternatives does not decide whether a text matches, as in grep -E.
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

expect 2 ARSET k 0 cat bobcat
expect 0 ARGREP k - + RE '(\<|x*)cat'
expect '0 1' ARGREP k - + RE '(x*|\<)cat'
expect 0 ARGREP k - + RE '(^)?cat'
[[ $(printf 'cat\nbobcat\n' | grep -cE '(\<|x*)cat') == 2 ]]
