// Counts visits with rueidis, and follows a failover. See docs/operations/failover-clients.md.
package main

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/rueidis"
)

func main() {
	options := rueidis.ClientOption{
		InitAddress:  []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"},
		Sentinel:     rueidis.SentinelOption{MasterSet: "mymaster"},
		DisableCache: true,
	}
	options.ConnWriteTimeout = time.Second          // frozen host
	options.Dialer.Timeout = time.Second            // frozen host
	options.Sentinel.Dialer.Timeout = time.Second   // frozen host
	options.Sentinel.Dialer.KeepAlive = time.Second // frozen host
	primary, err := rueidis.NewClient(options)
	if err != nil {
		panic(err)
	}

	for worker := range 3 {
		go func() {
			for range time.Tick(250 * time.Millisecond) {
				count := primary.B().Incr().Key("visits").Build()
				if visits, err := primary.Do(context.Background(), count).AsInt64(); err != nil {
					fmt.Println(worker, "failed", err)
				} else {
					fmt.Println(worker, "ok", visits)
				}
			}
		}()
	}
	select {}
}
