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
	TimeoutMs    time.Duration `json:"timeout_ms"`

	Keyspace        string
	Limit, Accounts int
	Descending      bool
	KeepTTL         bool                   `json:"keep_ttl"`
	IdempotencyKey  quorate.IdempotencyKey `json:"idempotency_key"`
	Contract        quorate.Contract
	Parts           []struct{ Text, Int string }
	Steps           []step
}

type step struct {
	Do, Key, Value string
	Keys           []string
	By             int64
	quorate.RangeOptions
}

var (
	ctx        = context.Background()
	client     *quorate.Client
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

func (c command) countRuns(body func(*quorate.Tx) error) (runs int) {
	counted := func(tx *quorate.Tx) error {
		runs++
		return body(tx)
	}
	if c.IdempotencyKey == "" {
		check(keyspace.Transaction(ctx, counted))
	} else {
		check(keyspace.TransactionOnce(ctx, c.IdempotencyKey, counted))
	}
	return runs
}

func each[A any](elements []A, f func(A) any) []any {
	results := []any{}
	for _, element := range elements {
		results = append(results, f(element))
	}
	return results
}

// successes makes all calls at once.
func (c command) successes(call func(number int) error) (count int) {
	done := make(chan error)
	for number := range c.Count {
		go func() { done <- call(number) }()
	}
	for range c.Count {
		if err := <-done; err != nil {
			log.Print(err)
		} else {
			count++
		}
	}
	return count
}

func (c command) reads(tx *quorate.Tx) (reads []any) {
	for _, s := range c.Steps {
		switch s.Do {
		case "get":
			value, exists, err := tx.Get(s.Key)
			reads = append(reads, text(must(value, err), exists))
		case "get_many":
			reads = append(reads, each(must(tx.GetMany(s.Keys...)), func(l quorate.Lookup) any { return text(l.Value, l.Exists) }))
		case "list":
			items := must(tx.ListRange(s.RangeOptions))
			reads = append(reads, each(items, func(i quorate.KeyValue) any { return []string{i.Key, string(i.Value)} }))
		case "put":
			tx.Put(s.Key, []byte(s.Value))
		case "delete":
			tx.Delete(s.Key)
		case "increment":
			tx.Increment(s.Key, s.By)
		default:
			log.Fatal("unknown step ", s.Do)
		}
	}
	return reads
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
	if c.Op == "consume_function" {
		check(keyspace.Transaction(ctx, func(tx *quorate.Tx) error {
			for _, record := range delivery.Records {
				tx.Increment("seen/"+string(record.Value), 1)
			}
			tx.CommitDelivery(consumer, delivery)
			return nil
		}))
		return len(delivery.Records)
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
	keyspace = client.Keyspace(cmp.Or(c.Keyspace, os.Args[1]))
	switch c.Op {
	case "put":
		handle, options := keyspace, []quorate.PutOption{}
		if c.Fenced {
			handle = held.Keyspace
		}
		if ttl > 0 {
			options = append(options, quorate.TTL(ttl))
		}
		if c.KeepTTL {
			options = append(options, quorate.KeepTTL)
		}
		must(handle.Put(ctx, c.Key, value, options...))
	case "puts":
		return c.successes(func(n int) error {
			_, err := keyspace.Put(ctx, fmt.Sprint(c.Prefix, n), []byte("1"))
			return err
		})
	case "expiry":
		if expiry := must(keyspace.Expiry(ctx, c.Key)); !expiry.IsZero() {
			return expiry.UnixMilli()
		}
	case "tuple":
		return must(quorate.TupleKey(each(c.Parts, func(part struct{ Text, Int string }) any {
			if part.Int != "" {
				return number([]byte(part.Int))
			}
			return part.Text
		})...))
	case "list":
		page := must(keyspace.List(ctx, quorate.ListOptions{Prefix: c.Prefix, Limit: c.Limit, Descending: c.Descending}))
		return each(page.Items, func(item quorate.Item) any { return item.Key })
	case "create":
		must(client.CreateKeyspace(ctx, c.Name, c.Contract))
	case "get":
		ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.TimeoutMs, 10_000)*time.Millisecond)
		defer cancel()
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
		return c.countRuns(c.transfer)
	case "burst":
		account := func(n int) string { return fmt.Sprint(c.Prefix, n%c.Accounts) }
		return c.successes(func(n int) error {
			return keyspace.Transaction(ctx, command{From: account(n), To: account(n + 1), Amount: 1}.transfer)
		})
	case "function":
		var reads []any
		runs := c.countRuns(func(tx *quorate.Tx) error {
			reads = c.reads(tx)
			return nil
		})
		return map[string]any{"runs": runs, "reads": reads}
	case "rewrite":
		check(keyspace.Transaction(ctx, func(tx *quorate.Tx) error {
			_, _, err := tx.Get(c.Key)
			tx.Put(c.Key, value, quorate.KeepTTL)
			return err
		}))
	case "total":
		return c.countRuns(c.total)
	case "append":
		must(keyspace.Stream(c.Stream).Append(ctx, []quorate.NewRecord{{Value: value}}))
	case "consume", "consume_function":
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
	case "watches":
		page := must(keyspace.List(ctx, quorate.ListOptions{Prefix: c.Prefix}))
		for range c.Count {
			watch := must(keyspace.Watch(ctx, quorate.WatchOptions{Prefix: c.Prefix, After: page.Position}))
			go watch.Changes(ctx)(func(quorate.Change, error) bool { return true })
		}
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
			reply = map[string]any{"error": failure.Code, "applied": failure.Applied, "next": failure.NextStep}
		default:
			panic(failure)
		}
	}()
	return map[string]any{"ok": c.run()}
}

func main() {
	client = must(quorate.FromEnv())
	for commands := json.NewDecoder(os.Stdin); commands.More(); {
		var c command
		check(commands.Decode(&c))
		check(json.NewEncoder(os.Stdout).Encode(c.answer()))
	}
}
