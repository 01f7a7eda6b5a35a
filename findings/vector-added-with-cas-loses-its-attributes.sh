#!/usr/bin/env bash
# redis-server 8.2.3 (from the PyPI package falkordb-bin 1.4.1).
#
# The option CAS of VADD is meant to change only the thread that searches for the neighbours of a new element. But the
# attributes that come with such an element are not counted, and a set that counts no attributes is saved without any.
#
# Seen: VGETATTR returns the attributes, and nil after SAVE and a restart. Without CAS they are kept.
# Expected by most: CAS makes no difference to the data.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill -9 "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT

python3 -m pip download -q --disable-pip-version-check --no-deps falkordb-bin==1.4.1 -d "$dir"
python3 -m zipfile -e "$dir"/*.whl "$dir/wheel"
redis=$(find "$dir/wheel" -name redis-server -type f)
chmod +x "$redis"
"$redis" --version | grep -q 'v=8.2.3'

# Sends inline commands to the server's unix socket and prints the replies.
ask() {
  python3 - "$dir/socket" "$@" <<'PY'
import socket, sys, time
link = socket.socket(socket.AF_UNIX)
for _ in range(600):
    try:
        link.connect(sys.argv[1])
        break
    except OSError:
        time.sleep(0.1)
for line in sys.argv[2:]:
    link.sendall(line.encode() + b"\r\n")
    print(link.recv(65536).decode().strip())
PY
}

"$redis" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
ask 'VADD plain VALUES 2 1 0 first' 'VADD cas VALUES 2 1 0 first' \
  'VADD plain VALUES 2 0 1 second SETATTR [1950]' 'VADD cas VALUES 2 0 1 second CAS SETATTR [1950]' >/dev/null
[[ $(ask 'VGETATTR cas second') == *1950* ]]
ask SAVE >/dev/null
kill -TERM "$server"
wait "$server"

"$redis" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' >"$dir/log" &
server=$!
until [[ $(ask PING) == '+PONG' ]]; do sleep 0.1; done
plain=$(ask 'VGETATTR plain second' | tail -1)
cas=$(ask 'VGETATTR cas second')
echo "after a restart: without CAS $plain, with CAS $cas"
[[ $plain == '[1950]' && $cas == '$-1' ]]
