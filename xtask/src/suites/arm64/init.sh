#!/bin/busybox sh
# The first process of the arm64 machine of `cargo x arm64`. It stops at the first check that fails.
set -eu
/bin/busybox --install -s /bin
export PATH=/bin
mkdir -p /proc /sys /dev /data
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs tmpfs /data
ip link set lo up
trap 'poweroff -f' EXIT

fail() {
	echo "failed: $1"
	tail -n 40 server.log
	exit 1
}

# Sends a command, and prints its reply on one line. The client keeps its side of the connection open until the end.
ask() {
	printf '%s\r\nQUIT\r\n' "$1" >/request
	: >/reply
	nc 127.0.0.1 6379 -e sh -c 'cat /request; cat >/reply' 2>/dev/null || true
	sed '$d' /reply | tr -s '\r\n' ' '
}

# Whether the reply to the command $1 matches the pattern $2.
replies() { ask "$1" | grep -Eq -- "$2"; }

expect() { replies "$1" "$2" || fail "$1: expected $2, got $(cat /reply)"; }

await() {
	for _ in $(seq 1500); do
		replies "$1" "$2" && return
		[ -e "/proc/$server/exe" ] || break
		sleep 0.2
	done
	fail "$1: waited for $2, got $(cat /reply)"
}

start() {
	dovetail-server --enable-debug-command yes --save '' "$@" >>server.log 2>&1 &
	server=$!
	await DBSIZE '^:'
}

# Kills the server, starts it with these options, and checks that it has the same data.
crash_and_compare() {
	expect 'DEBUG DIGEST' '^\+[0-9a-f]{40} $'
	digest=$(head -c 41 /reply | tail -c 40)
	kill -KILL "$server"
	wait "$server" 2>/dev/null || true
	# The kernel closes the sockets of a ring after the process has ended.
	while netstat -ltn 2>/dev/null | grep -q :6379; do sleep 0.1; done
	start "$@"
	expect 'DEBUG DIGEST' "$digest"
}

stop() {
	kill "$server"
	wait "$server" || fail "the server has exited with status $?"
}

enter() {
	mkdir "/data/$1"
	cd "/data/$1"
}

# Writes $1 strings of about 1 KB.
fill() {
	expect "EVAL \"for n = 1, $1 do redis.call('SET', 'key:' .. n, string.rep(redis.sha1hex(n), 25)) end return 1\" 0" '^:1 $'
}

enter memory
start
grep -q 'KernelPageSize: *16 kB' /proc/self/smaps || fail 'the pages do not have 16 KiB'
expect 'INFO server' 'multiplexing_api:io_uring'
expect 'INFO memory' 'mem_allocator:jemalloc'
echo "$(uname -m), Linux $(uname -r), pages of 16 KiB: the server uses io_uring and jemalloc"

fill 5000
expect "EVAL \"return cjson.encode({pcall(error, 'caught', 0)})\" 0" '\[false,"caught"\]'
echo 'scripts work'

expect "JSON.SET ann \$ '{\"age\":30}'" '^\+OK'
expect 'JSON.NUMINCRBY ann $.age 1' '\[31\]'
expect 'BF.ADD seen ann' '^:1'
expect 'TS.ADD heat 1000 21.5' '^:1000'
expect 'VADD points VALUES 2 1 0 east' '^:1'
expect 'VADD points VALUES 2 0 1 north' '^:1'
expect 'VSIM points VALUES 2 0.1 0.9 COUNT 1' north
expect 'FT.CREATE people PREFIX 1 person: SCHEMA name TEXT PHONETIC dm:en' '^\+OK'
expect 'HSET person:1 name Smyth' '^:1'
await 'FT.SEARCH people smith NOCONTENT' person:1
# The text is the word for "database", followed by the word for "replication". The query is the second word.
expect 'FT.CREATE texts PREFIX 1 text: LANGUAGE chinese SCHEMA body TEXT' '^\+OK'
expect 'HSET text:1 body "\xe6\x95\xb0\xe6\x8d\xae\xe5\xba\x93\xe5\xa4\x8d\xe5\x88\xb6"' '^:1'
await 'FT.SEARCH texts "\xe5\xa4\x8d\xe5\x88\xb6" NOCONTENT' text:1
echo 'the modules work'

expect 'CONFIG SET snapshot-method fork' '^\+OK'
expect BGSAVE '^\+Background saving started'
await 'INFO persistence' 'rdb_bgsave_in_progress:0'
expect 'INFO stats' 'total_forks:1 '
dovetail-check dump.rdb >/dev/null || fail 'dovetail-check refuses the snapshot'
crash_and_compare
stop
echo 'a forked snapshot has the same digest'

enter log
set -- --tiering yes --maxmemory 100mb --tiered-compression zstd --appendfsync always
start "$@"
fill 2000
expect 'CONFIG SET maxmemory 1' '^\+OK'
await 'INFO tiered' 'tiered_entries:[1-9][0-9]{3} '
expect 'GET key:1' '^[$]1000 (356a192b7913b04c54574d18c28d46e6395428ab){25} $'
crash_and_compare "$@"
stop
echo 'tiering with Zstandard keeps the data through a crash'

echo 'all checks have passed'
