#!/usr/bin/env bash
# Redis 8.8.0 and Valkey 9.1.0, on Linux. Needs micromamba.
#
# A server holds one string of 64 MiB that does not compress, and saves it. Nobody writes meanwhile.
#
# Seen: the peak of the resident memory rises by the size of the string. The server compresses it into a buffer of that size, and
# finds out only at the end that this has saved nothing. With `rdbcompression no`, the peak stays where it was. So a container
# with one dense bitmap or compressed blob needs twice its size, even if the data never change.
# Expected by most: a snapshot needs extra memory only for the pages that clients change while it runs.
set -euo pipefail
dir=$(mktemp -d)
pid=
trap '[[ -z $pid ]] || kill "$pid" 2>/dev/null; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null
cli() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }
peak_mib() { awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$pid/status"; }

# Prints by how many MiB a save raises the peak.
growth() {
  cli CONFIG SET rdbcompression "$1" >/dev/null
  local before
  before=$(peak_mib)
  [[ $(cli SAVE) == OK ]]
  echo $(($(peak_mib) - before))
}

for server in redis/bin/redis-server valkey/bin/valkey-server; do
  rm -f "$dir/dump.rdb"
  "$dir/$server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
  pid=$!
  until [[ $(cli PING 2>&1) == PONG ]]; do ((SECONDS < 600)); sleep 0.01; done

  # The last part comes first, so that the string never has to move.
  for part in {63..0}; do
    head --bytes 1M /dev/urandom | cli -x SETRANGE blob $((part << 20)) >/dev/null
  done
  plain=$(growth no)
  compressed=$(growth yes)
  cli SHUTDOWN NOSAVE
  wait "$pid"
  pid=

  echo "${server##*/}: the peak rises by $plain MiB without compression, and by $compressed MiB with it"
  ((plain < 8 && compressed > 56))
done
