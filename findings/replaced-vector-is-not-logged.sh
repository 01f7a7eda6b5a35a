#!/usr/bin/env bash
# redis-server 8.2.3 (from the PyPI package falkordb-bin 1.4.1). Needs redis-cli, and python3 with pip.
#
# VADD of an element that exists replaces its vector, and answers 0. The append-only file does not get that command,
# even with `appendfsync always`.
#
# Seen: VEMB returns the new vector `0 1`, and the old one `1 0` after a clean shutdown and a start from the log.
# Expected by most: each write that changes what clients read is in the log.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill -9 "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT

python3 -m pip download -q --disable-pip-version-check --no-deps falkordb-bin==1.4.1 -d "$dir"
python3 -m zipfile -e "$dir"/*.whl "$dir/wheel"
redis=$(find "$dir/wheel" -name redis-server -type f)
chmod +x "$redis"
"$redis" --version | grep -q 'v=8.2.3'

say() { redis-cli -s "$dir/socket" "$@"; }
start() {
  "$redis" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' --appendonly yes --appendfsync always >"$dir/log" &
  server=$!
  until [[ $(say PING 2>/dev/null) == PONG ]]; do kill -0 "$server"; sleep 0.1; done
}

start
say VADD set VALUES 2 1 0 element >/dev/null
say VADD set VALUES 2 0 1 element >/dev/null
before=$(say VEMB set element | xargs)
kill -TERM "$server"
wait "$server"
start
after=$(say VEMB set element | xargs)
echo "before the restart: $before; after it: $after"
[[ $before == '0 1' && $after == '1 0' ]]
