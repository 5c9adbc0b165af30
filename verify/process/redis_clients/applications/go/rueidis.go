package main

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

func connectRueidis(to target) rueidis.Client {
	option := rueidis.ClientOption{InitAddress: to.addresses, Username: to.user, Password: to.password}
	if to.mode == "sentinel" {
		option.Sentinel = rueidis.SentinelOption{MasterSet: masterName, Username: to.user, Password: to.password}
	}
	return must(rueidis.NewClient(option))
}

// fillCache caches keys of all shards for an hour. Its result changes them, and waits until the cache follows.
func fillCache(client rueidis.Client, writer redis.UniversalClient, suffix string) (change func()) {
	store := func(value string) {
		for number := range 20 {
			key := fmt.Sprintf("{%d}%s", number, suffix)
			must(writer.Set(ctx, key, value, 0).Result())
			await("the cache has the "+value+" "+key, func() bool {
				result := client.DoCache(ctx, client.B().Get().Key(key).Cache(), time.Hour)
				return must(result.ToString()) == value && result.IsCacheHit()
			})
		}
	}
	store("old")
	return func() { store("new") }
}

func rueidisLibrary(client rueidis.Client, writer redis.UniversalClient) library {
	checks := map[string]func(string){
		"cache": func(key string) { fillCache(client, writer, key)() },
		"missing key": func(key string) {
			isMissing := func() bool {
				found := must(rueidis.MGetCache(client, ctx, time.Hour, []string{key, "{other}" + key}))[key]
				return found.IsNil()
			}
			equal(isMissing(), true)
			must(writer.Set(ctx, key, 1, 0).Result())
			await("the creation", func() bool { return !isMissing() })
			must(writer.PExpire(ctx, key, 100*time.Millisecond).Result())
			await("the expiry", isMissing)
		},
		"script": func(key string) {
			fields := func() map[string]string {
				return must(client.DoCache(ctx, client.B().Hgetall().Key(key).Cache(), time.Hour).AsStrMap())
			}
			equal(len(fields()), 0)
			script := rueidis.NewLuaScript("return redis.call('HSET', KEYS[1], 'name', ARGV[1])")
			equal(must(script.Exec(ctx, client, []string{key}, []string{"ann"}).AsInt64()), int64(1))
			await("the script's change", func() bool { return fields()["name"] == "ann" })
		},
		"queue": func(key string) {
			go writer.RPush(ctx, key, "job")
			pop := client.B().Blpop().Key(key).Timeout(patience.Seconds()).Build()
			equal(must(client.Do(ctx, pop).AsStrSlice()), []string{key, "job"})
		},
	}
	return library{
		name:   "rueidis",
		set:    func(key string) error { return client.Do(ctx, client.B().Set().Key(key).Value(key).Build()).Error() },
		get:    func(key string) (string, error) { return client.Do(ctx, client.B().Get().Key(key).Build()).ToString() },
		checks: checks,
	}
}
