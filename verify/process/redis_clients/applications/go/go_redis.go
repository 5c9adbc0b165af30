package main

import (
	"time"

	"github.com/redis/go-redis/v9"
)

func connectGoRedis(to target) redis.UniversalClient {
	options := redis.UniversalOptions{Addrs: to.addresses, Username: to.user, Password: to.password}
	options.IsClusterMode = to.mode == "cluster"
	if to.mode == "sentinel" {
		options.MasterName, options.SentinelUsername, options.SentinelPassword = masterName, to.user, to.password
	}
	return redis.NewUniversalClient(&options)
}

func goRedisLibrary(client redis.UniversalClient) library {
	checks := map[string]func(string){
		"pipeline": func(key string) {
			pipe := client.Pipeline()
			pipe.HSet(ctx, key, "name", "ann")
			pipe.PFAdd(ctx, "{visitors}"+key, "ann", "bob", "ann")
			fields, count := pipe.HGetAll(ctx, key), pipe.PFCount(ctx, "{visitors}"+key)
			must(pipe.Exec(ctx))
			equal(fields.Val(), map[string]string{"name": "ann"})
			equal(count.Val(), int64(2))
		},
		"watch": func(key string) {
			increment := func(tx *redis.Tx) error {
				must(client.SetNX(ctx, key, 7, time.Minute).Result())
				_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Incr(ctx, key).Err() })
				return err
			}
			equal(client.Watch(ctx, increment, key), redis.TxFailedErr)
			equal(client.Watch(ctx, increment, key), nil)
			equal(must(client.Get(ctx, key).Int()), 8)
		},
		"scripts": func(key string) {
			keys := []string{key}
			equal(must(redis.NewScript("return redis.call('INCR', KEYS[1]) --"+key).Run(ctx, client, keys).Int()), 1)
			equal(must(redis.NewScript("return redis.call('GET', KEYS[1]) --"+key).RunRO(ctx, client, keys).Int()), 1)
		},
		"stream": func(key string) {
			must(client.XGroupCreateMkStream(ctx, key, "workers", "$").Result())
			id := must(client.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: []string{"job", "1"}}).Result())
			read := redis.XReadGroupArgs{Group: "workers", Consumer: "ann", Streams: []string{key, ">"}}
			equal(must(client.XReadGroup(ctx, &read).Result())[0].Messages[0].ID, id)
			equal(must(client.XInfoGroups(ctx, key).Result())[0].Pending, int64(1))
			equal(must(client.XAck(ctx, key, "workers", id).Result()), int64(1))
		},
		"channel": func(key string) {
			subscription := client.SSubscribe(ctx, key)
			defer subscription.Close()
			must(subscription.ReceiveTimeout(ctx, patience))
			must(client.SPublish(ctx, key, "hello").Result())
			equal(must(subscription.ReceiveTimeout(ctx, patience)).(*redis.Message).Payload, "hello")
		},
	}
	return library{
		name:   "go-redis",
		set:    func(key string) error { return client.Set(ctx, key, key, 0).Err() },
		get:    func(key string) (string, error) { return client.Get(ctx, key).Result() },
		checks: checks,
	}
}
