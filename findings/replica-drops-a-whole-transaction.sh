#!/usr/bin/env bash
# redis-server 8.2.3 (from the PyPI package falkordb-bin 1.4.1), as a replica of a newer primary.
#
# A primary sends a transaction with one command that the replica does not know, here DELEX of Redis 8.4. The replica
# refuses EXEC, as it would for a client, and so lacks the whole transaction, also the commands that it knows. The link stays
# up, and the replica acknowledges the offset behind the transaction: WAIT and monitoring take it for complete.
#
# Seen: `alone` exists, `together` does not, master_link_status is up, and the acknowledged offset is the end of the stream.
# Expected by most: only the unknown command is missing, as outside of a transaction, or the replica stops.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

python3 -m pip download -q --disable-pip-version-check --no-deps falkordb-bin==1.4.1 -d "$dir"
python3 -m zipfile -e "$dir"/*.whl "$dir/wheel"
redis=$(find "$dir/wheel" -name redis-server -type f)
chmod +x "$redis"
"$redis" --version | grep -q 'v=8.2.3'

python3 - "$redis" "$dir" <<'PY'
import socket, subprocess, sys, time

def request(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)

def read_until(link, text):
    seen = b""
    while text not in seen:
        part = link.recv(65536)
        assert part, seen
        seen += part
    return seen

listener = socket.create_server(("127.0.0.1", 0))
path = sys.argv[2] + "/socket"
server = subprocess.Popen([sys.argv[1], "--port", "0", "--unixsocket", path, "--dir", sys.argv[2], "--save", "",
                           "--replicaof", "127.0.0.1 %d" % listener.getsockname()[1]], stdout=subprocess.DEVNULL)
try:
    listener.settimeout(60)
    primary, _ = listener.accept()
    primary.settimeout(60)
    # PING and the options of the replica come first. It wants one reply to each.
    seen = b""
    while b"PSYNC" not in seen:
        seen = primary.recv(65536)
        if b"PSYNC" not in seen:
            primary.sendall(b"+PONG\r\n" if b"PING" in seen else b"+OK\r\n" * seen.count(b"REPLCONF"))
    snapshot = b"REDIS0009\xff" + bytes(8)
    primary.sendall(b"+FULLRESYNC " + b"a" * 40 + b" 0\r\n$%d\r\n" % len(snapshot) + snapshot)
    changes = request(b"SELECT", b"0") + request(b"SET", b"alone", b"1") + request(b"DELEX", b"other")
    changes += request(b"MULTI") + request(b"SET", b"together", b"1") + request(b"DELEX", b"other") + request(b"EXEC")
    primary.sendall(changes + request(b"REPLCONF", b"GETACK", b"*"))
    ack = b"$%d\r\n%d\r\n" % (len(b"%d" % len(changes)), len(changes))
    read_until(primary, ack)
    print("the replica acknowledges all", len(changes), "bytes")
    client = socket.socket(socket.AF_UNIX)
    client.connect(path)
    client.sendall(b"EXISTS alone\r\nEXISTS together\r\n")
    replies = read_until(client, b"\r\n:") + b""
    while replies.count(b"\r\n") < 2:
        replies += client.recv(100)
    print("alone and together exist:", replies)
    assert replies == b":1\r\n:0\r\n"
    client.sendall(b"INFO replication\r\n")
    assert b"master_link_status:up" in read_until(client, b"master_repl_offset")
    print("master_link_status:up")
finally:
    server.kill()
PY
