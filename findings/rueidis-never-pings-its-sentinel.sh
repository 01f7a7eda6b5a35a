#!/usr/bin/env bash
# rueidis 1.0.80 with Redis 8.8.0 and one sentinel. Needs micromamba and Go 1.26.
#
# An idle client has the default options. It learns of a failover only from a subscription on one sentinel.
#
# Seen: the client pings the primary about once a second, but never its sentinel, so it cannot notice that the sentinel has stopped
# answering. The default of Dialer.KeepAlive does not reach Sentinel.Dialer. Once that is set too, both servers get pings.
# Expected by most: the documented default of KeepAlive, one second, applies to all connections.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/rueidis"
)

func main() {
	options := rueidis.ClientOption{InitAddress: os.Args[1:2], ClientName: "idle"}
	options.Sentinel = rueidis.SentinelOption{MasterSet: "db", ClientName: "idle"}
	options.Sentinel.Dialer.KeepAlive, _ = time.ParseDuration(os.Args[3])
	client := connect(options)
	defer client.Close()

	time.Sleep(10 * time.Second)
	fmt.Printf("sentinel pinged: %v, primary pinged: %v\n", wasPinged(os.Args[1]), wasPinged(os.Args[2]))
}

func connect(options rueidis.ClientOption) rueidis.Client {
	client, err := rueidis.NewClient(options)
	if err != nil {
		panic(err)
	}
	return client
}

// wasPinged says whether PING is the last command of the idle client on this server.
func wasPinged(address string) bool {
	observer := connect(rueidis.ClientOption{InitAddress: []string{address}, ForceSingleClient: true, DisableCache: true})
	defer observer.Close()
	list, err := observer.Do(context.Background(), observer.B().ClientList().Build()).ToString()
	if err != nil || !strings.Contains(list, " name=idle ") {
		panic(fmt.Sprint("no idle client: ", list, err))
	}

	for line := range strings.Lines(list) {
		if strings.Contains(line, " name=idle ") && strings.Contains(line, " cmd=ping ") {
			return true
		}
	}
	return false
}
GO
go mod init finding 2>/dev/null
go get github.com/redis/rueidis@v1.0.80 2>/dev/null
go build -o idle .

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("", 0)); print(s.getsockname()[1])'; }
start() {
    redis-server "${@:2}" --port "$1" --bind 127.0.0.1 >"$1.log" &
    pids+=($!)
    until [[ $(redis-cli -p "$1" PING 2>&1) == PONG ]]; do ((SECONDS < 1800)); sleep 0.1; done
}

primary=$(free_port); start "$primary" --save ''
echo "sentinel monitor db 127.0.0.1 $primary 1" >sentinel.conf
sentinel=$(free_port); start "$sentinel" sentinel.conf --sentinel

check() {
    seen=$(./idle "127.0.0.1:$sentinel" "127.0.0.1:$primary" "$1")
    echo "Sentinel.Dialer.KeepAlive $1: $seen"
    [[ $seen == "$2" ]]
}
check 0s "sentinel pinged: false, primary pinged: true"
check 1s "sentinel pinged: true, primary pinged: true"
