// Carries out the scenarios' commands with the Go client. Argument: the keyspace.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"log"
	"os"
	"strconv"
	"time"

	"quorate.example/quorate"
)

type command struct {
	Op, Key, Value, Expected, Prefix, By, From, To, Into, Stream, Group, Name, Until string

	Read         quorate.Level
	Amount       int64
	Count        int
	Fenced, Sync bool
	TTLMs        time.Duration `json:"ttl_ms"`
	WaitMs       time.Duration `json:"wait_ms"`
}

var (
	ctx        = context.Background()
	keyspace   *quorate.Keyspace
	held       quorate.Leadership
	mirror     *quorate.Mirror
	nextChange func() (quorate.Change, error, bool)
	stopWatch  = func() {}
	events     [][2]any
)

// check ends the command. The function answer turns the client's errors into replies.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func text(value []byte, exists bool) any {
	if !exists {
		return nil
	}
	return string(value)
}

func number(value []byte) int64 { return must(strconv.ParseInt(cmp.Or(string(value), "0"), 10, 64)) }

func countRuns(body func(*quorate.Tx) error) (runs int) {
	check(keyspace.Transaction(ctx, func(tx *quorate.Tx) error {
		runs++
		return body(tx)
	}))
	return runs
}

func (c command) transfer(tx *quorate.Tx) error {
	source, _, sourceErr := tx.Get(c.From)
	target, _, targetErr := tx.Get(c.To)
	tx.Put(c.From, fmt.Append(nil, number(source)-c.Amount))
	tx.Put(c.To, fmt.Append(nil, number(target)+c.Amount))
	return cmp.Or(sourceErr, targetErr)
}

func (c command) total(tx *quorate.Tx) error {
	items, err := tx.List(c.Prefix)
	var sum int64
	for _, item := range items {
		sum += number(item.Value)
	}
	tx.Put(c.Into, fmt.Append(nil, sum))
	return err
}

func (c command) consume() int {
	consumer := keyspace.Consumer(quorate.ConsumerOptions{Group: c.Group, Stream: c.Stream, Member: "driver"})
	delivery := must(consumer.Poll(ctx, 0))
	if delivery == nil {
		return 0
	}
	var txn quorate.Txn
	for _, record := range delivery.Records {
		name := string(record.Value)
		txn.Then = append(txn.Then, quorate.OpIncrement("seen/"+name, 1), quorate.OpPut("last/"+name, record.Value))
	}
	if !must(consumer.Transact(ctx, delivery, txn)).Succeeded {
		return 0
	}
	return len(delivery.Records)
}

func (c command) run() any {
	value, ttl, wait := []byte(c.Value), c.TTLMs*time.Millisecond, c.WaitMs*time.Millisecond
	switch c.Op {
	case "put":
		handle, options := keyspace, []quorate.PutOption{}
		if c.Fenced {
			handle = held.Keyspace
		}
		if ttl > 0 {
			options = append(options, quorate.TTL(ttl))
		}
		must(handle.Put(ctx, c.Key, value, options...))
	case "get":
		entry := must(keyspace.Get(ctx, c.Key, c.Read))
		return text(entry.Value, entry.Exists)
	case "scan":
		items := map[string]string{}
		for item, err := range keyspace.Scan(ctx, quorate.ListOptions{Prefix: c.Prefix}) {
			items[must(item, err).Key] = string(item.Value)
		}
		return items
	case "increment":
		txn := quorate.Txn{Then: []quorate.Op{quorate.OpIncrement(c.Key, number([]byte(c.By)))}}
		return fmt.Sprint(must(keyspace.Transact(ctx, txn)).Results[0].Number)
	case "swap":
		done := must(keyspace.Transact(ctx, quorate.Txn{
			When: []quorate.Compare{quorate.CompareValue(c.Key, quorate.Equal, []byte(c.Expected))},
			Then: []quorate.Op{quorate.OpPut(c.Key, value)},
			Else: []quorate.Op{quorate.OpGet(c.Key)},
		}))
		if item := done.Results[0].Item; item != nil {
			return string(item.Value)
		}
	case "transfer":
		return countRuns(c.transfer)
	case "total":
		return countRuns(c.total)
	case "append":
		must(keyspace.Stream(c.Stream).Append(ctx, []quorate.NewRecord{{Value: value}}))
	case "consume":
		return c.consume()
	case "lock":
		held.Lock = must(keyspace.TryLock(ctx, c.Name, quorate.LockOptions{TTL: ttl, Wait: wait}))
		return fmt.Sprint(held.Token)
	case "campaign":
		held = must(keyspace.Election(c.Name).Campaign(ctx, value, quorate.LockOptions{TTL: ttl}))
		return fmt.Sprint(held.Token)
	case "proclaim":
		must(held.Proclaim(ctx, value))
	case "leader":
		leader := must(keyspace.Election(c.Name).Leader(ctx))
		return text(leader.Value, leader.Exists)
	case "observe":
		for leader, err := range keyspace.Election(c.Name).Observe(ctx) {
			if string(must(leader, err).Value) == c.Until {
				break
			}
		}
	case "lost":
		select {
		case <-held.Context().Done():
		case <-time.After(wait):
		}
		return held.Context().Err() != nil
	case "release":
		check(held.Release())
	case "watch":
		stopWatch()
		page := must(keyspace.List(ctx, quorate.ListOptions{Prefix: c.Prefix}))
		watch := must(keyspace.Watch(ctx, quorate.WatchOptions{Prefix: c.Prefix, After: page.Position}))
		nextChange, stopWatch = iter.Pull2(watch.Changes(ctx))
		events = nil
	case "changes":
		for len(events) < c.Count {
			change, err, _ := nextChange()
			for _, event := range must(change, err).Events {
				events = append(events, [2]any{event.Key, text(event.Value, !event.Deleted)})
			}
		}
		seen := events[:c.Count]
		events = events[c.Count:]
		return seen
	case "mirror":
		if mirror != nil {
			mirror.Close()
		}
		mirror = must(keyspace.Mirror(ctx, quorate.MirrorOptions{Prefix: c.Prefix}))
	case "mirrored":
		if c.Sync {
			check(mirror.Sync(ctx))
		}
		staleness, items := mirror.Staleness(), map[string]string{}
		for _, item := range mirror.Items() {
			items[item.Key] = string(item.Value)
		}
		return map[string]any{"items": items, "staleness_ms": staleness.Seconds() * 1000}
	default:
		log.Fatal("unknown operation ", c.Op)
	}
	return nil
}

func (c command) answer() (reply map[string]any) {
	defer func() {
		switch failure := recover().(type) {
		case nil:
		case *quorate.Error:
			log.Print(failure)
			reply = map[string]any{"error": failure.Code, "applied": failure.Applied}
		default:
			panic(failure)
		}
	}()
	return map[string]any{"ok": c.run()}
}

func main() {
	keyspace = must(quorate.FromEnv()).Keyspace(os.Args[1])
	for commands := json.NewDecoder(os.Stdin); commands.More(); {
		var c command
		check(commands.Decode(&c))
		check(json.NewEncoder(os.Stdout).Encode(c.answer()))
	}
}
