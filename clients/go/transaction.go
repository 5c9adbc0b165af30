// A transaction as a function. Its reads become compares, and its writes wait for the commit.

package quorate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// guardsMax is the server's limit on the compares of a transaction.
	guardsMax = 1024
	// retryFor limits the runs of a function whose context has no deadline.
	retryFor = 30 * time.Second
	// settlePause is the shortest pause before a commit is sent again, which the retry budget does not limit.
	settlePause = 500 * time.Millisecond
	// settleAttempt lets a repeated commit outlast a queue for held keys.
	settleAttempt = 10 * time.Second
)

// Transaction runs a function, and commits its writes if none of its reads has changed. After a conflict the function
// runs again, so it must have no other effects. It never runs again after an unknown outcome.
//
// If the function or one of its reads fails, nothing is written. Conflicts end the call with [ErrConflict] at the
// context's deadline, or else after 30 s. A commit with an unknown outcome is sent again for as long.
func (k *Keyspace) Transaction(ctx context.Context, body func(*Tx) error) error {
	until, ok := ctx.Deadline()
	if !ok {
		until = time.Now().Add(retryFor)
	}
	for runs := 1; ctx.Err() == nil; runs++ {
		tx := &Tx{ctx: ctx, keyspace: k, values: map[string]txValue{}, listed: map[string]bool{}, writes: map[string]Op{}}
		began := time.Now()
		if isConflict, err := tx.run(body, until); !isConflict {
			return err
		}
		pause := backoff(runs)
		// A commit that meets the deadline would have an unknown outcome.
		if time.Until(until) < pause+attemptMin+2*time.Since(began) {
			detail := fmt.Sprintf("other writes changed the reads of all %d runs", runs)
			return notApplied(ErrConflict, detail, "call again, with a later deadline")
		}
		sleep(ctx, pause)
	}
	return contextError(ctx)
}

// Tx is the view of one run of a transaction's function. Reads include the run's own writes. After the function has
// returned, a read fails, and a write panics.
type Tx struct {
	ctx      context.Context
	keyspace *Keyspace

	mu sync.Mutex
	// values has the run's last write of each key, or else its first read, which a guard names.
	values  map[string]txValue
	listed  map[string]bool
	guards  []Compare
	writes  map[string]Op
	appends []Op
	// err is the failure of a read. It prevents the commit, even if the function ignores it.
	err      error
	hasEnded bool
}

type txValue struct {
	value  []byte
	exists bool
}

// KeyValue is a key as a transaction's function sees it.
type KeyValue struct {
	Key   string
	Value []byte
}

// Get reads a key.
func (tx *Tx) Get(key string) (value []byte, exists bool, err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if _, ok := tx.values[key]; !ok && tx.err == nil {
		tx.err = tx.loadKey(key)
	}
	if tx.err != nil {
		return nil, false, tx.err
	}
	return bytes.Clone(tx.values[key].value), tx.values[key].exists, nil
}

// List returns all keys with a prefix, in order. A new key under the prefix is a conflict too.
func (tx *Tx) List(prefix string) ([]KeyValue, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if !tx.listed[prefix] && tx.err == nil {
		tx.listed[prefix], tx.err = true, tx.loadPrefix(prefix)
	}
	if tx.err != nil {
		return nil, tx.err
	}
	var found []KeyValue
	for _, key := range slices.Sorted(maps.Keys(tx.values)) {
		if v := tx.values[key]; v.exists && strings.HasPrefix(key, prefix) {
			found = append(found, KeyValue{key, bytes.Clone(v.value)})
		}
	}
	return found, nil
}

// Put sets a key at the commit.
func (tx *Tx) Put(key string, value []byte, expiry ...Expiry) {
	tx.buffer(func() {
		tx.values[key], tx.writes[key] = txValue{bytes.Clone(value), true}, OpPut(key, value, expiry...)
	})
}

// Delete removes a key at the commit.
func (tx *Tx) Delete(key string) {
	tx.buffer(func() { tx.values[key], tx.writes[key] = txValue{}, OpDelete(key) })
}

// Append appends a record at the commit.
func (tx *Tx) Append(stream string, record NewRecord) {
	tx.buffer(func() { tx.appends = append(tx.appends, OpAppend(stream, record)) })
}

func (tx *Tx) buffer(change func()) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.hasEnded {
		panic(tx.err)
	}
	change()
}

func (tx *Tx) loadKey(key string) error {
	entry, err := tx.keyspace.Get(tx.ctx, key, Strong)
	if err != nil {
		return err
	}
	return cmp.Or(requireStrong(entry.Receipt), tx.record(entry.Item, entry.Exists))
}

// loadPrefix guards each key, and each gap between keys. One revision cannot guard a range, since shards count
// separately.
func (tx *Tx) loadPrefix(prefix string) error {
	rest := Prefix(prefix)
	for page, err := range tx.keyspace.Pages(tx.ctx, ListOptions{Prefix: prefix, Read: Strong, NoSnapshot: true}) {
		if err := cmp.Or(err, requireStrong(page.Receipt)); err != nil {
			return err
		}
		for _, item := range page.Items {
			if item.Key != rest.Start {
				err = tx.guard(Absent(Range{rest.Start, item.Key}))
			}
			if err := cmp.Or(err, tx.record(item, true)); err != nil {
				return err
			}
			rest.Start = item.Key + "\x00"
		}
	}
	return tx.guard(Absent(rest))
}

func (tx *Tx) record(item Item, exists bool) error {
	if _, ok := tx.values[item.Key]; ok {
		return nil
	}
	if exists && item.ModRevision == 0 {
		return unguardable("has no revision")
	}
	tx.values[item.Key] = txValue{item.Value, exists}
	return tx.guard(Unchanged(item.Key, item.ModRevision))
}

func (tx *Tx) guard(compare Compare) error {
	if len(tx.guards) == guardsMax {
		return invalid(fmt.Sprintf("the reads need more than %d compares", guardsMax),
			"read fewer keys: a listed key needs two compares")
	}
	tx.guards = append(tx.guards, compare)
	return nil
}

func (tx *Tx) run(body func(*Tx) error, until time.Time) (isConflict bool, err error) {
	returned := errors.New("the function panicked")
	defer func() {
		// Like an error, a panic counts only if the reads were consistent.
		if isConflict, err = tx.finish(returned, until); isConflict {
			_ = recover()
		}
	}()
	returned = body(tx)
	return
}

// finish ends a run whose function returned this error.
func (tx *Tx) finish(returned error, until time.Time) (isConflict bool, err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	failedRead := tx.err
	tx.hasEnded, tx.err = true, invalid("the transaction's function has returned", "finish all work inside the function")
	if failedRead != nil {
		if errors.Is(returned, failedRead) {
			return false, returned
		}
		return false, failedRead
	}
	ops := convert(slices.Sorted(maps.Keys(tx.writes)), func(key string) Op { return tx.writes[key] })
	if ops = append(ops, tx.appends...); returned == nil && len(ops) > 0 {
		return tx.commit(Txn{When: tx.guards, Then: ops}, until)
	}
	if len(tx.guards) <= 1 {
		return false, returned
	}
	// The function's result or error counts only if it did not see half of another transaction.
	var wire wireBranch
	r := tx.keyspace.request(read, "POST", "txn").param("read", Strong).json(Txn{When: tx.guards}.encode())
	_, err = r.send(tx.ctx, &wire)
	return err == nil && !wire.Succeeded, cmp.Or(err, returned)
}

// commit settles an unknown outcome under the commit's key. The caller cannot do that: another run would send another
// request, which the key does not cover.
func (tx *Tx) commit(txn Txn, until time.Time) (isConflict bool, err error) {
	done, err := tx.keyspace.Transact(tx.ctx, txn)
	first := asError(err)
	if first == nil || first.Applied != Unknown {
		return err == nil && !done.Succeeded, err
	}
	ctx, cancel := context.WithDeadline(tx.ctx, until)
	defer cancel()
	ctx, stop := during(ctx, tx.keyspace.client.lifetime)
	defer stop()
	for first.IdempotencyKey != "" && IsTemporary(err) && sleep(ctx, settlePause+rand.N(settlePause)) {
		var wire wireBranch
		r := tx.keyspace.request(write, "POST", "txn").json(txn.encode())
		r.key, r.attemptLimit = first.IdempotencyKey, settleAttempt
		if _, err = r.send(ctx, &wire); err == nil {
			return !wire.Succeeded, nil
		}
		if outcomeAfter(Unknown, asError(err), true) != Unknown {
			return false, err
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		first = contextError(ctx)
	}
	first.Applied, first.IdempotencyKey, first.NextStep = Unknown, "", "read the keys to learn whether the commit happened"
	return false, first
}

func unguardable(reason string) error {
	return invalid("a transaction cannot guard a read that "+reason, "use a Raft keyspace with a majority")
}

func requireStrong(receipt Receipt) error {
	if receipt.Delivered != linearizable {
		return unguardable("is " + receipt.Delivered)
	}
	return nil
}
