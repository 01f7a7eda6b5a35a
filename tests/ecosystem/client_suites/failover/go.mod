// The libraries of the programs in Go. Those of the guide are not in this folder, so `go mod tidy` would remove Redigo.
module failover

go 1.27.0

require (
	github.com/FZambia/sentinel v1.1.1
	github.com/gomodule/redigo v1.9.3
	github.com/redis/go-redis/v9 v9.24.1
	github.com/redis/rueidis v1.0.80
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
)
