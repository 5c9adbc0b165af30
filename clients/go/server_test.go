// The client against a real node, which QUORATE_BINARY names.

package quorate_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"quorate.example/quorate"
	"quorate.example/quorate/quoratetest"
)

var (
	server *quoratetest.Server
	ctx    = context.Background()
	// No lease expires during a test, even on a busy machine.
	lasting = quorate.LockOptions{TTL: time.Hour}
)

func TestMain(m *testing.M) {
	server = must(quoratetest.Start())
	defer server.Close()
	m.Run()
}

func sharded(t *testing.T) *quorate.Keyspace {
	return server.Keyspace(t, quorate.Contract{"shards": 3})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func first[T any](elements iter.Seq2[T, error]) (T, error) {
	for element, err := range elements {
		return element, err
	}
	panic("no element")
}

func put(key, value string) quorate.Op { return quorate.OpPut(key, []byte(value)) }

func run(k *quorate.Keyspace, ops ...quorate.Op) []quorate.OpResult {
	return must(k.Transact(ctx, quorate.Txn{Then: ops})).Results
}

func TestMissingBinary(t *testing.T) {
	t.Setenv("QUORATE_BINARY", "./no-such-binary")
	is(t, errorOf(quoratetest.Start()), os.ErrNotExist)
}

func TestKeysKeepTheirBytes(t *testing.T) {
	k, keys := sharded(t), []string{"..", "../a b+%2F?#", "é", "\xfe\x00"}
	for _, key := range keys {
		must(k.Put(ctx, key, []byte(key)))
		equal(t, string(must(k.Get(ctx, key)).Value), key)
	}
	var listed []string
	for item, err := range k.Scan(ctx, quorate.ListOptions{Limit: 2}) {
		listed = append(listed, must(item, err).Key)
	}
	equal(t, listed, keys)
	run(k, quorate.OpPut("empty", nil))
	equal(t, must(k.Get(ctx, "empty", quorate.Causal)).Exists, true)
	equal(t, must(k.Delete(ctx, "empty")).Existed, true)
	equal(t, must(k.Get(ctx, "never", quorate.Bounded(time.Minute))).Exists, false)
}

func TestConditionsAndThePast(t *testing.T) {
	k, once := sharded(t), quorate.IdempotencyKey(`a "b"`)
	revision := must(k.Put(ctx, "a", []byte("1"), quorate.IfRevision(0), once)).Revision
	equal(t, must(k.Put(ctx, "a", []byte("1"), quorate.IfRevision(0), once)).Receipt.Deduplicated, true)
	is(t, errorOf(k.Put(ctx, "a", nil, quorate.IfRevision(0))), quorate.ErrConflict)
	must(k.Delete(ctx, "a", quorate.IfRevision(revision)))
	equal(t, string(must(k.Get(ctx, "a", quorate.AtRevision(revision))).Value), "1")
}

func TestTransactReturnsExactNumbersAndLargeValues(t *testing.T) {
	k, large := sharded(t), strings.Repeat("x", 5000)
	results := run(k, quorate.OpIncrement("n", math.MaxInt64), put("a", large))
	equal(t, results[0].Number, math.MaxInt64)
	equal(t, results[1].ModRevision, must(k.Get(ctx, "a")).ModRevision)
	failed := must(k.Transact(ctx, quorate.Txn{
		When: []quorate.Compare{quorate.Absent("a")},
		Then: []quorate.Op{quorate.OpDelete("a")},
		Else: []quorate.Op{quorate.OpGet("a"), quorate.OpList(quorate.Prefix(""), 1)},
	}))
	equal(t, string(failed.Results[0].Item.Value), large)
	equal(t, len(failed.Results[1].Items), 1)
}

func TestFunctionRunsAgainAfterEachKindOfChange(t *testing.T) {
	k := sharded(t)
	run(k, put("p/b", "1"))
	rivals := []quorate.Op{put("p/b", "2"), put("p/a", "3"), put("p/c", "4"), quorate.OpDelete("p/a"), put("x", "5")}
	rivals = append(rivals, put("p0", "outside"))
	var seen []quorate.KeyValue
	is(t, k.Transaction(ctx, func(tx *quorate.Tx) error {
		x, _, err := tx.Get("x")
		tx.Put("p/own", x)
		seen = must(tx.List("p/"))
		run(k, rivals[0])
		rivals = rivals[1:]
		return err
	}), nil)
	equal(t, fmt.Sprintf("%s", seen), "[{p/b 2} {p/c 4} {p/own 5}]")
	equal(t, string(must(k.Get(ctx, "p/own")).Value), "5")
}

func TestFunctionErrorNeedsConsistentReads(t *testing.T) {
	k := sharded(t)
	err := k.Transaction(ctx, func(tx *quorate.Tx) error {
		a, exists, _ := tx.Get("a")
		if !exists {
			run(k, put("a", "1"), put("b", "1"))
		}
		b, _, _ := tx.Get("b")
		tx.Put("c", a[len(b)-1:][:1]) // This panics in the first run.
		return fmt.Errorf("saw %s and %s", a, b)
	})
	equal(t, err.Error(), "saw 1 and 1")
	equal(t, must(k.Get(ctx, "c")).Exists, false)
}

func TestConflictingFunctionsTakeTurns(t *testing.T) {
	k, done := sharded(t), make(chan error)
	var runs atomic.Int64
	for range 60 {
		go func() {
			done <- k.Transaction(ctx, func(tx *quorate.Tx) error {
				runs.Add(1)
				value, _, err := tx.Get("n")
				tx.Put("n", append(value, 'x'))
				return err
			})
		}()
	}
	for range 60 {
		is(t, <-done, nil)
	}
	equal(t, len(must(k.Get(ctx, "n")).Value), 60)
	equal(t, max(runs.Load(), 150), 150)
}

func TestFunctionWithKeyCommitsOnce(t *testing.T) {
	k, soldOut := sharded(t), errors.New("sold out")
	sell := func(tx *quorate.Tx) error {
		if _, exists, _ := tx.Get("sold"); exists {
			return soldOut
		}
		tx.Increment("sold", 1)
		return nil
	}
	is(t, k.TransactionOnce(ctx, "a", sell), nil)
	is(t, k.TransactionOnce(ctx, "a", sell), quorate.ErrIdempotencyKeyReused)
	is(t, k.TransactionOnce(ctx, "b", sell), soldOut)
}

func TestFunctionReadsNewestTuplesAndKeepsExpiry(t *testing.T) {
	k, key := sharded(t), func(n int) string { return must(quorate.TupleKey("order", n)) }
	for _, n := range []int{-1, 9, 10, 11} {
		must(k.Put(ctx, key(n), fmt.Append(nil, n), quorate.TTL(time.Hour)))
	}
	is(t, k.Transaction(ctx, func(tx *quorate.Tx) error {
		tx.Delete(key(11))
		tx.Increment(key(10), 5)
		tx.Put(key(9), []byte("nine"), quorate.KeepTTL)
		newest := must(tx.ListRange(quorate.RangeOptions{Prefix: "order#", Descending: true, Limit: 2}))
		equal(t, fmt.Sprintf("%s", newest), "[{order#!b10# 15} {order#!a9# nine}]")
		equal(t, must(tx.Expiry(key(9))).IsZero(), false)
		return nil
	}), nil)
	equal(t, must(k.Expiry(ctx, key(9))).IsZero(), false)
}

func TestNodesCanBeListed(t *testing.T) { is(t, server.Client.RefreshNodes(ctx), nil) }

func TestWatchBeginsAtItsCallAndSeesExpiry(t *testing.T) {
	k := sharded(t)
	watch := must(k.Watch(ctx, quorate.WatchOptions{Prefix: "w/"}))
	must(k.Put(ctx, "w/a", []byte("1"), quorate.TTL(time.Millisecond)))
	equal(t, string(must(first(watch.Changes(ctx))).Events[0].Value), "1")
	equal(t, must(first(watch.Changes(ctx))).Events[0].Deleted, true)
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	is(t, errorOf(first(watch.Changes(short))), context.DeadlineExceeded)
}

// watchFilter fails watches until it is opened.
type watchFilter struct{ isOpen atomic.Bool }

func (f *watchFilter) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/watch") && !f.isOpen.Load() {
		return nil, io.EOF
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestMirrorAdmitsStalenessAndSurvivesCompaction(t *testing.T) {
	k, filter := sharded(t), &watchFilter{}
	client := must(quorate.New(quorate.Config{
		Endpoints:     []string{server.Endpoint},
		Timeout:       time.Minute,
		WrapTransport: func(http.RoundTripper) http.RoundTripper { return filter },
	}))
	defer client.Close()
	run(k, put("m/a", "1"))
	mirror := must(client.Keyspace(k.Name()).Mirror(ctx, quorate.MirrorOptions{Prefix: "m/"}))
	run(k, quorate.OpDelete("m/a"), put("m/b", "2"))
	changedAt := time.Now()
	short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	is(t, mirror.Sync(short), quorate.ErrDeadlineExceeded)
	_, isKept := mirror.Get("m/a")
	equal(t, isKept && time.Since(changedAt) <= mirror.Staleness(), true)

	position := must(k.List(ctx, quorate.ListOptions{})).Position
	address := fmt.Sprintf("%s/v1/keyspaces/%s/compact?position=%s", server.Endpoint, k.Name(), position)
	equal(t, must(http.Post(address, "", nil)).StatusCode, 200)
	filter.isOpen.Store(true)
	is(t, mirror.Sync(ctx), nil)
	run(k, put("m/c", "3"))
	is(t, mirror.Sync(ctx), nil)
	equal(t, mirror.Items(), must(k.List(ctx, quorate.ListOptions{})).Items)
}

func TestScanFailsOnceItsInstantIsCompacted(t *testing.T) {
	k := sharded(t)
	run(k, put("a", "old"), put("b", "old"), put("c", "old"))
	next, stop := iter.Pull2(k.Scan(ctx, quorate.ListOptions{Limit: 1}))
	defer stop()
	next()
	run(k, put("a", "new"), put("b", "new"), put("c", "new"))
	item, _, _ := next()
	equal(t, string(item.Value), "old")
	position := must(k.List(ctx, quorate.ListOptions{})).Position
	address := fmt.Sprintf("%s/v1/keyspaces/%s/compact?position=%s", server.Endpoint, k.Name(), position)
	equal(t, must(http.Post(address, "", nil)).StatusCode, 200)
	_, err, _ := next()
	is(t, err, quorate.ErrCompacted)
}

func TestLeaseTakesItsKeys(t *testing.T) {
	k := sharded(t)
	lease := must(k.Lease(ctx, quorate.LeaseOptions{TTL: lasting.TTL}))
	must(k.Put(ctx, "a", nil, lease.ID))
	is(t, lease.Revoke(), nil)
	equal(t, must(k.Get(ctx, "a")).Exists, false)
}

func TestHolderLearnsOfDeletedLock(t *testing.T) {
	k := sharded(t)
	lock := must(k.TryLock(ctx, "job", lasting))
	is(t, errorOf(k.TryLock(ctx, "job", lasting)), quorate.ErrLockHeld)
	run(k, quorate.OpDelete(quorate.Prefix("job/")))
	<-lock.Context().Done()
	is(t, errorOf(lock.Keyspace.Put(ctx, "a", nil)), quorate.ErrFenced)
	must(k.Stream("s").Create(ctx, quorate.Contract{"delivery": "at_most_once"}))
	must(k.Stream("s").Append(ctx, make([]quorate.NewRecord, 1)))
	consumer := lock.Keyspace.Consumer(quorate.ConsumerOptions{Group: "g", Stream: "s"})
	is(t, errorOf(consumer.Poll(ctx, 0)), quorate.ErrFenced)
	is(t, errorOf(lock.Keyspace.Lease(ctx, quorate.LeaseOptions{})), quorate.ErrFenced)
	is(t, errorOf(lock.Keyspace.Lock(ctx, "inner", lasting)), quorate.ErrInvalidArgument)
	is(t, lock.Release(), quorate.ErrLeaseNotFound)
	next := must(k.Lock(ctx, "job", lasting))
	equal(t, next.Token > lock.Token, true)
	is(t, next.Release(), nil)
}

func TestElection(t *testing.T) {
	election := sharded(t).Election("chief")
	next, stop := iter.Pull2(election.Observe(ctx))
	defer stop()
	leader, err, _ := next()
	equal(t, must(leader, err).Exists, false)
	ann, elected := must(election.Campaign(ctx, []byte("ann"), lasting)), make(chan quorate.Leadership)
	go func() { elected <- must(election.Campaign(ctx, []byte("bob"), lasting)) }()
	must(ann.Proclaim(ctx, []byte("ann:2")))
	leader, err, _ = next()
	equal(t, string(must(leader, err).Value), "ann:2")
	is(t, ann.Release(), nil)
	bob := <-elected
	equal(t, must(election.Leader(ctx)).Token, bob.Token)
	is(t, errorOf(ann.Proclaim(ctx, nil)), quorate.ErrFenced)
	is(t, bob.Release(), nil)
}

func TestRecordsAreDeliveredUntilTheirCommit(t *testing.T) {
	k := sharded(t)
	stream, headers := k.Stream("s"), []quorate.Header{{Name: "h", Value: []byte("v")}}
	must(stream.Create(ctx, nil))
	sent := []quorate.NewRecord{{Value: []byte{}, Headers: headers}, {Key: []byte("k"), Headers: headers}}
	equal(t, must(stream.Append(ctx, sent)).Records[1].Offset, 1)
	var got []quorate.NewRecord
	for r, err := range stream.Records(ctx, quorate.RecordOptions{Limit: 1}) {
		got = append(got, quorate.NewRecord{Key: must(r, err).Key, Value: r.Value, Headers: r.Headers})
	}
	equal(t, got, sent)
	consumer := k.Consumer(quorate.ConsumerOptions{Group: "g", Stream: "s", Lease: 10 * time.Minute})
	must(consumer.Retry(ctx, must(consumer.Poll(ctx, 0)), 0))
	delivery := must(first(consumer.Deliveries(ctx)))
	equal(t, delivery.Attempt > 1, true)
	must(consumer.Renew(ctx, delivery))
	must(consumer.Commit(ctx, delivery))
	equal(t, must(consumer.Poll(ctx, 0)), nil)
	for r, err := range stream.Follow(ctx, quorate.RecordOptions{From: quorate.AtOffset(1)}) {
		if must(r, err).Offset == 2 {
			break
		}
		run(k, quorate.OpAppend("s", sent[0]))
	}
	equal(t, must(stream.Describe(ctx)).Partitions[0].HighWatermark, 3)
	must(stream.Delete(ctx))
	is(t, errorOf(stream.Read(ctx, quorate.RecordOptions{})), quorate.ErrStreamNotFound)
}

func TestReaderOfPagesNoticesRecreatedStream(t *testing.T) {
	k := sharded(t)
	reader, writer := k.Stream("s"), k.Stream("s")
	must(writer.Create(ctx, nil))
	must(writer.Append(ctx, make([]quorate.NewRecord, 1)))
	next := quorate.AtOffset(must(reader.Read(ctx, quorate.RecordOptions{})).Next)
	must(writer.Delete(ctx))
	must(writer.Create(ctx, nil))
	must(writer.Append(ctx, make([]quorate.NewRecord, 2)))
	is(t, errorOf(reader.Read(ctx, quorate.RecordOptions{From: next})), quorate.ErrStreamNotFound)
	equal(t, len(must(reader.Read(ctx, quorate.RecordOptions{})).Records), 2)
}

func TestFullDeliveryWritesTwoKeysForEachRecordOnce(t *testing.T) {
	k := sharded(t)
	must(k.Stream("s").Create(ctx, quorate.Contract{"delivery": "exactly_once"}))
	must(k.Stream("s").Append(ctx, slices.Repeat([]quorate.NewRecord{{Value: []byte("x")}}, 150)))
	consumer := k.Consumer(quorate.ConsumerOptions{Group: "g", Stream: "s"})
	delivery := must(consumer.Poll(ctx, 0))
	var txn quorate.Txn
	for i := range delivery.Records {
		txn.Then = append(txn.Then, quorate.OpIncrement(fmt.Sprint("n/", i), 1), put(fmt.Sprint("v/", i), ""))
	}
	equal(t, len(txn.Then), 200)
	equal(t, must(consumer.Transact(ctx, delivery, txn)).Succeeded, true)
	equal(t, must(consumer.Transact(ctx, delivery, txn)).Succeeded, false)
}

func TestCounter(t *testing.T) {
	k := server.Keyspace(t, quorate.Contract{"values": "counter"})
	equal(t, must(k.Counter("a").Get(ctx)).Value, 0)
	must(k.Counter("a").Increment(ctx, 1<<53+1))
	equal(t, must(k.Counter("a").Get(ctx)).Value, 1<<53+1)
	is(t, errorOf(k.Set("a").Get(ctx)), quorate.ErrInvalidArgument)
	equal(t, must(k.Counter("a").Reset(ctx)).Value, 0)
}

func TestSet(t *testing.T) {
	set := server.Keyspace(t, quorate.Contract{"values": "set"}).Set("a")
	equal(t, must(set.Add(ctx, []string{"x", "\xff"})).Value, 2)
	must(set.Remove(ctx, []string{"x"}))
	equal(t, must(set.Get(ctx)).Value, []string{"\xff"})
	equal(t, must(set.Has(ctx, "\xff")).Value, true)
}

func TestMap(t *testing.T) {
	m := server.Keyspace(t, quorate.Contract{"values": "map"}).Map("a")
	must(m.Put(ctx, "t", "x"))
	must(m.Increment(ctx, "n", 2))
	must(m.Add(ctx, "s", []string{"x", "y"}))
	must(m.Remove(ctx, "s", []string{"x"}))
	equal(t, must(m.Get(ctx)).Value, map[string]quorate.Field{
		"t": {Kind: "register", Text: "x"}, "n": {Kind: "counter", Number: 2}, "s": {Kind: "set", Members: []string{"y"}},
	})
	equal(t, must(m.Delete(ctx, "t")).Value, 1)
}

func TestSortedSet(t *testing.T) {
	board := server.Keyspace(t, quorate.Contract{"values": "sorted_set"}).SortedSet("a")
	must(board.Score(ctx, "x", 1))
	must(board.Increment(ctx, "y", 2.5))
	best := must(board.Range(ctx, quorate.ScoreOptions{Descending: true, Limit: 1}))
	equal(t, best.Value, []quorate.Scored{{Member: "y", Score: 2.5}})
	equal(t, must(board.Rank(ctx, "x")).Value, 0)
	must(board.Remove(ctx, []string{"x"}))
	equal(t, must(board.Rank(ctx, "x")).Value, -1)
}

func TestSiblings(t *testing.T) {
	contract := quorate.Contract{"values": "siblings", "replication": "leaderless", "on_partition": "accept"}
	contract["ack"], contract["read"] = "leader", "causal"
	cart := quoratetest.New(t).Keyspace(t, contract).Siblings("a")
	must(cart.Set(ctx, "x", ""))
	must(cart.Set(ctx, "y", ""))
	both := must(cart.Get(ctx)).Value
	equal(t, both.Values, []string{"x", "y"})
	equal(t, must(cart.Unset(ctx, must(cart.Set(ctx, "xy", both.Context)).Value)).Value, 0)
}

func TestFunctionReadsLargeValuesAndOwnExpiries(t *testing.T) {
	k, keys, hour := sharded(t), strings.Split("abcdef", ""), quorate.TTL(time.Hour)
	for _, key := range keys[:5] {
		must(k.Put(ctx, key, []byte(strings.Repeat(key, 900_000)), hour))
	}
	must(k.Put(ctx, "n", []byte("1"), hour))
	must(0, k.Transaction(ctx, func(tx *quorate.Tx) error {
		for i, found := range must(tx.GetMany(keys...)) {
			equal(t, strings.HasPrefix(string(found.Value), keys[i]), i < 5)
		}
		tx.Delete("a")
		tx.Put("b", nil)
		tx.Put("c", nil, quorate.KeepTTL)
		tx.Put("d", nil, hour)
		tx.Increment("n", 1)
		equal(t, errors.Is(errorOf(tx.Expiry("d")), quorate.ErrInvalidArgument), true)
		for key, isLasting := range map[string]bool{"a": true, "b": true, "c": false, "n": false} {
			equal(t, must(tx.Expiry(key)).IsZero(), isLasting)
		}
		return nil
	}))
}

func TestAdviceFitsAFunction(t *testing.T) {
	err := sharded(t).TransactionOnce(ctx, "many", func(tx *quorate.Tx) error {
		for n := range 1000 {
			tx.Put(fmt.Sprint("k", n), nil)
		}
		return nil
	})
	equal(t, strings.Contains(err.Error(), "write fewer keys"), true)
	merged := server.Keyspace(t, quorate.Contract{"replication": "leaderless", "read": "causal"})
	err = merged.Transaction(ctx, func(tx *quorate.Tx) error { return errorOf(tx.GetMany("a", "b")) })
	equal(t, strings.Contains(err.Error(), "run the function in"), true)
}
