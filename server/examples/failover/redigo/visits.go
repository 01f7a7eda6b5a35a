// Counts visits with Redigo, and follows a failover. See docs/operations/failover-clients.md.
package main

import (
	"fmt"
	"time"

	"github.com/FZambia/sentinel"
	"github.com/gomodule/redigo/redis"
)

func dial(address string) (redis.Conn, error) {
	return redis.Dial("tcp", address,
		redis.DialConnectTimeout(time.Second), // frozen host
		redis.DialReadTimeout(time.Second),    // frozen host
	)
}

func main() {
	members := &sentinel.Sentinel{
		MasterName: "mymaster",
		Addrs:      []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"},
		Dial:       dial,
	}
	pool := &redis.Pool{MaxIdle: 3, Dial: func() (redis.Conn, error) {
		address, err := members.MasterAddr()
		if err != nil {
			return nil, err
		}
		return dial(address)
	}}
	pool.TestOnBorrow = func(connection redis.Conn, _ time.Time) error {
		if !sentinel.TestRole(connection, "master") {
			return fmt.Errorf("not the primary")
		}
		return nil
	}

	for worker := 0; worker < 3; worker++ {
		go func(worker int) {
			for range time.Tick(250 * time.Millisecond) {
				primary := pool.Get()
				if visits, err := primary.Do("INCR", "visits"); err != nil {
					fmt.Println(worker, "failed", err)
				} else {
					fmt.Println(worker, "ok", visits)
				}
				primary.Close()
			}
		}(worker)
	}
	select {}
}
