#!/usr/bin/env bash
# Redis 8.8.0. Needs micromamba.
#
# A group reads all 200 entries of a stream, and acknowledges the last 100. Then XTRIM asks for exactly 150 entries, with ACKED.
#
# Seen: with the default of 100 entries in a node, nothing is removed. With 200 in a node, 50 entries are removed.
# Expected by most: only trimming with ~ depends on where nodes end.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
"$dir/redis/bin/redis-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
for _ in $(seq 300); do
  [[ -S $dir/socket ]] && break
  sleep 0.1
done

cli() { "$dir/redis/bin/redis-cli" -s "$dir/socket" "$@"; }

removed_with_nodes_of() {
  {
    echo "CONFIG SET stream-node-max-entries $1"
    echo "DEL jobs"
    seq -f "XADD jobs %g a b" 200
    echo "XGROUP CREATE jobs workers 0"
    echo "XREADGROUP GROUP workers one STREAMS jobs >"
    seq -f "XACK jobs workers %g" 101 200
  } | cli >/dev/null
  cli XTRIM jobs MAXLEN = 150 ACKED
}

small=$(removed_with_nodes_of 100)
large=$(removed_with_nodes_of 200)
echo "removed with nodes of 100 entries: $small; of 200 entries: $large"
[[ $small == 0 && $large == 50 ]]
