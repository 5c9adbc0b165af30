// Command applications runs go-redis and rueidis through a failover. applications.py describes its arguments.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"time"
)

const (
	masterName = "mymaster"
	patience   = 90 * time.Second
	// Consecutive successful writes that show a working client. So many keys reach all shards.
	streakMin = 40
)

var ctx = context.Background()

type target struct {
	mode, user, password string
	addresses            []string
}

// A library has checks, each of which gets an unused key with a hash tag.
type library struct {
	name   string
	set    func(key string) error
	get    func(key string) (string, error)
	checks map[string]func(key string)
}

func must[T any](value T, err error) T {
	equal(err, nil)
	return value
}

func equal(found, expected any) {
	if !reflect.DeepEqual(found, expected) {
		panic(fmt.Sprintf("found %v, expected %v", found, expected))
	}
}

func await(what string, condition func() bool) {
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			panic("timed out: " + what)
		}
	}
}

func (l library) check(round string) {
	for name, check := range l.checks {
		key := fmt.Sprintf("{%s:%s:%s}", l.name, name, round)
		fmt.Fprintln(os.Stderr, "checking", key)
		check(key)
	}
}

// startWrites writes new keys. Its result waits for further writes, and then reads all acknowledged keys.
func (l library) startWrites() (finish func()) {
	var isEnding atomic.Bool
	var acknowledged atomic.Pointer[[]string]
	go func() {
		var keys []string
		for number, streak := 0, 0; streak < streakMin; number++ {
			key, counts := fmt.Sprint(l.name, number), isEnding.Load()
			if err := l.set(key); err != nil {
				fmt.Fprintln(os.Stderr, key, err)
				streak = 0
			} else if keys = append(keys, key); counts {
				streak++
				continue
			}
			time.Sleep(200 * time.Millisecond)
		}
		acknowledged.Store(&keys)
	}()
	return func() {
		isEnding.Store(true)
		await(l.name+" writes again", func() bool { return acknowledged.Load() != nil })
		for _, key := range *acknowledged.Load() {
			equal(must(l.get(key)), key)
		}
	}
}

func main() {
	to := target{mode: os.Args[1], addresses: strings.Split(os.Args[2], ","), user: os.Args[3], password: os.Args[4]}
	writer, reader := connectGoRedis(to), connectRueidis(to)
	libraries := []library{goRedisLibrary(writer), rueidisLibrary(reader, writer)}
	var finishes []func()
	for _, l := range libraries {
		l.check("before")
		finishes = append(finishes, l.startWrites())
	}
	finishes = append(finishes, fillCache(reader, writer, "cached"))
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
	for _, finish := range finishes {
		finish()
	}
	count := 0
	for _, l := range libraries {
		l.check("after")
		count += len(l.checks)
	}
	fmt.Println(count, "checks twice")
}
