// Counts visits with go-redis, and follows a failover. See docs/operations/failover-clients.md.
package main

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	primary := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "mymaster",
		SentinelAddrs: []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"},
		MaxRetries:    -1,
		ReadTimeout:   time.Second, // frozen host
	})

	for worker := range 3 {
		go func() {
			for range time.Tick(250 * time.Millisecond) {
				if visits, err := primary.Incr(context.Background(), "visits").Result(); err != nil {
					fmt.Println(worker, "failed", err)
				} else {
					fmt.Println(worker, "ok", visits)
				}
			}
		}()
	}
	select {}
}
