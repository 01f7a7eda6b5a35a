// Sends the requests of counts.py with go-redis or rueidis.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

const script = "return redis.call('INCR', KEYS[1])"

var (
	ctx     = context.Background()
	input   = bufio.NewScanner(os.Stdin)
	members = []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}
)

// A library has one function for each kind of request. Its argument is the key.
type library map[string]func(string) error

// pause lets counts.py cause a fault in the middle of a transaction.
func pause() {
	fmt.Println("watching")
	input.Scan()
}

func goRedis(once bool) library {
	options := &redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: members}
	if once {
		options.MaxRetries = -1
	}
	client := redis.NewFailoverClient(options)

	return library{
		"incr": func(key string) error { return client.Incr(ctx, key).Err() },
		"batch": func(key string) error {
			batch := client.Pipeline()
			batch.Incr(ctx, key)
			batch.Get(ctx, key)
			_, err := batch.Exec(ctx)
			return err
		},
		"script": func(key string) error { return client.Eval(ctx, script, []string{key}).Err() },
		"watch": func(key string) error {
			client.Set(ctx, key, "old", 0)
			return client.Watch(ctx, func(transaction *redis.Tx) error {
				pause()
				_, err := transaction.TxPipelined(ctx, func(batch redis.Pipeliner) error {
					return batch.Set(ctx, key, "overwritten", 0).Err()
				})
				return err
			}, key)
		},
	}
}

func withRueidis() library {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: members,
		Sentinel:    rueidis.SentinelOption{MasterSet: "mymaster"},
	})
	if err != nil {
		panic(err)
	}

	return library{
		"incr": func(key string) error { return client.Do(ctx, client.B().Incr().Key(key).Build()).Error() },
		"batch": func(key string) error {
			return client.DoMulti(ctx, client.B().Incr().Key(key).Build(), client.B().Get().Key(key).Build())[0].Error()
		},
		"script": func(key string) error {
			return client.Do(ctx, client.B().Eval().Script(script).Numkeys(1).Key(key).Build()).Error()
		},
		"watch": func(key string) error {
			return client.Dedicated(func(own rueidis.DedicatedClient) error {
				own.Do(ctx, own.B().Set().Key(key).Value("old").Build())
				if err := own.Do(ctx, own.B().Watch().Key(key).Build()).Error(); err != nil {
					return err
				}
				pause()
				overwrite := own.B().Set().Key(key).Value("overwritten").Build()
				return own.DoMulti(ctx, own.B().Multi().Build(), overwrite, own.B().Exec().Build())[2].Error()
			})
		},
	}
}

func main() {
	var requests library
	if os.Args[1] == "rueidis" {
		requests = withRueidis()
	} else {
		requests = goRedis(os.Args[2] == "once")
	}

	for input.Scan() {
		kind, key, _ := strings.Cut(input.Text(), " ")
		if err := requests[kind](key); err != nil {
			fmt.Println("failed", err)
		} else {
			fmt.Println("ok")
		}
	}
}
