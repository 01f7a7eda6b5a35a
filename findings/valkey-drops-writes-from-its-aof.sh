#!/usr/bin/env bash
# Valkey 9.1. Needs micromamba.
#
# The default user is off. Another user writes a key in a transaction, a key outside of it, and a hash named NX with HSETEX.
# Then the server restarts from its AOF.
#
# Seen: only the key that was written outside of the transaction is left.
# Expected by most: all keys, as on Redis 8.8.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -n $server ]] && kill "$server"; wait; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1 >/dev/null
printf 'user default off\nuser app on >secret ~* +@all\n' >"$dir/users.acl"

cli() { "$dir/valkey/bin/valkey-cli" -s "$dir/socket" --user app --pass secret --no-auth-warning "$@"; }

start() {
  "$dir/valkey/bin/valkey-server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' --appendonly yes --aclfile "$dir/users.acl" >>"$dir/log" &
  server=$!
  for _ in $(seq 300); do
    [[ $(cli PING 2>/dev/null) == PONG ]] && break
    sleep 0.1
  done
}

keys() { cli KEYS '*' | LC_ALL=C sort | paste -sd' '; }

start
cli >/dev/null <<'END'
MULTI
SET inside 1
SET inside 2
EXEC
SET outside 1
HSETEX NX FNX EX 1000 FIELDS 1 field value
END
before=$(keys)

cli SHUTDOWN
wait
start
after=$(keys)

echo "before the restart: $before; after it: $after"
[[ $before == "NX inside outside" && $after == outside ]]
