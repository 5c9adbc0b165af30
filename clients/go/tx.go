// One run of a transaction's function. Its reads become compares, and its writes wait for the commit.

package quorate

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"
)

// guardsMax is the server's limit on the compares, and on the operations, of a transaction.
const guardsMax = 1024

// Tx is the view of one run of a transaction's function. Reads include the run's own writes. An invalid write fails the
// whole call. After the function has returned, a read fails, and a write panics.
type Tx struct {
	ctx      context.Context
	keyspace *Keyspace

	mu sync.Mutex
	// reads has the first read of each key. A missing key has the revision 0.
	reads                map[string]Item
	ranges               []Range
	writes               map[string]txWrite
	guards, offsetGuards []Compare
	streamOps            []Op
	partitions           []string
	// One request shows one instant, but several need a check.
	requests int
	// err prevents the commit, even if the function ignores it.
	err      error
	hasEnded bool
}

func newTx(ctx context.Context, keyspace *Keyspace) *Tx {
	return &Tx{ctx: ctx, keyspace: keyspace, reads: map[string]Item{}, writes: map[string]txWrite{}}
}

// txWrite is an increment, or else a put if the key exists afterwards, or else a delete.
type txWrite struct {
	Lookup
	isIncrement bool
	by          int64
	expiry      []Expiry
}

// Lookup is the value of a key that may be missing.
type Lookup struct {
	Value  []byte
	Exists bool
}

// KeyValue is a key as a transaction's function sees it.
type KeyValue struct {
	Key   string
	Value []byte
}

// RangeOptions selects the keys of [Tx.ListRange]. The zero value selects all keys.
type RangeOptions struct {
	Prefix string
	// Start is the lowest key, and End is the key after the highest, in both directions.
	Start, End string
	// Limit is the most keys to return, or 0 for all. Changes beyond the keys that were read are no conflict.
	Limit      int
	Descending bool
}

// Get reads a key.
func (tx *Tx) Get(key string) (value []byte, exists bool, err error) {
	found, err := tx.GetMany(key)
	if err != nil {
		return nil, false, err
	}
	return found[0].Value, found[0].Exists, nil
}

// GetMany reads several keys in one request, or in several beyond 4 MiB, and returns a result for each.
func (tx *Tx) GetMany(keys ...string) ([]Lookup, error) {
	return reading(tx, func() ([]Lookup, error) {
		if err := tx.load(slices.DeleteFunc(slices.Clone(keys), tx.isKnown)...); err != nil {
			return nil, err
		}
		return convert(keys, tx.lookup), nil
	})
}

// List returns all keys with a prefix, in order. A new key under the prefix is a conflict too.
func (tx *Tx) List(prefix string) ([]KeyValue, error) {
	return tx.ListRange(RangeOptions{Prefix: prefix})
}

// ListRange is [Tx.List] with bounds, a limit and a direction.
func (tx *Tx) ListRange(o RangeOptions) ([]KeyValue, error) {
	return reading(tx, func() (found []KeyValue, err error) {
		if o.Limit < 0 {
			return nil, invalid("Limit is negative", "pass a positive number, or 0 for all keys")
		}
		span, limit := Prefix(o.Prefix).within(Range{o.Start, o.End}), min(cmp.Or(o.Limit, math.MaxInt), math.MaxInt/2)
		isCovered := slices.ContainsFunc(tx.ranges, func(r Range) bool { return span.within(r) == span })
		if span.contains(span.Start) && !isCovered {
			if span, err = tx.loadRange(span, limit, o.Descending); err != nil {
				return nil, err
			}
		}
		keys := slices.AppendSeq(slices.Collect(maps.Keys(tx.reads)), maps.Keys(tx.writes))
		keys = slices.DeleteFunc(keys, func(key string) bool { return !span.contains(key) })
		if slices.Sort(keys); o.Descending {
			slices.Reverse(keys)
		}
		for _, key := range slices.Compact(keys) {
			if v := tx.lookup(key); v.Exists && len(found) < limit {
				found = append(found, KeyValue{key, v.Value})
			}
		}
		return found, nil
	})
}

// Expiry returns a key's expiry, which is zero for a missing or lasting key. It fails after the run's own put with a
// TTL or a lease.
func (tx *Tx) Expiry(key string) (time.Time, error) {
	var refusal error
	expiry, err := reading(tx, func() (none time.Time, err error) {
		if w, ok := tx.writes[key]; ok && !slices.Contains(w.expiry, KeepTTL) {
			if len(w.expiry) > 0 {
				refusal = invalid("the expiry of the function's own put is not known before the commit",
					"read the expiry before the put")
			}
			return none, nil
		}
		if _, ok := tx.reads[key]; !ok {
			err = tx.load(key)
		}
		if err != nil || tx.reads[key].ModRevision == 0 {
			return none, err
		}
		tx.requests++
		return tx.keyspace.Expiry(tx.ctx, key, Strong)
	})
	return expiry, cmp.Or(err, refusal)
}

// Put sets a key at the commit.
func (tx *Tx) Put(key string, value []byte, expiry ...Expiry) {
	tx.buffer(func() error {
		err := checkOptions(expiry)
		if earlier, ok := tx.writes[key]; ok && slices.Contains(expiry, KeepTTL) {
			expiry = earlier.expiry
		}
		tx.writes[key] = txWrite{Lookup: Lookup{bytes.Clone(value), true}, expiry: slices.Clone(expiry)}
		return err
	})
}

// Delete removes a key at the commit.
func (tx *Tx) Delete(key string) {
	tx.buffer(func() error {
		tx.writes[key] = txWrite{}
		return nil
	})
}

// Increment adds to the decimal number in a key at the commit, and keeps its expiry. It causes no conflict unless the
// run reads the key.
func (tx *Tx) Increment(key string, by int64) {
	tx.buffer(func() (err error) {
		// A transaction can change each key only once.
		w, ok := tx.writes[key]
		switch {
		case !ok:
			w = txWrite{isIncrement: true, by: by, expiry: []Expiry{KeepTTL}}
		case w.isIncrement:
			w.by, err = checkedSum(w.by, by)
		default:
			w.Lookup, err = w.plus(by)
		}
		tx.writes[key] = w
		return err
	})
}

// Append appends a record at the commit.
func (tx *Tx) Append(stream string, record NewRecord) { tx.onStream(OpAppend(stream, record)) }

// PutDelayed stores a record with a DeliverAt under a name at the commit.
func (tx *Tx) PutDelayed(stream, name string, record NewRecord, ifWaiting IfWaiting) {
	tx.onStream(OpPutDelayed(stream, name, record, ifWaiting))
}

// MoveDelayed gives a delayed record another time at the commit, if it still waits.
func (tx *Tx) MoveDelayed(stream, id string, due Due) { tx.onStream(OpMoveDelayed(stream, id, due)) }

// CancelDelayed removes a delayed record at the commit, if it still waits.
func (tx *Tx) CancelDelayed(stream, id string) { tx.onStream(OpCancelDelayed(stream, id)) }

// PutSchedule creates or replaces a schedule at the commit.
func (tx *Tx) PutSchedule(stream, name string, record NewRecord, times ScheduleTimes) {
	tx.onStream(OpPutSchedule(stream, name, record, times))
}

// DeleteSchedule removes a schedule at the commit, if it exists.
func (tx *Tx) DeleteSchedule(stream, name string) { tx.onStream(OpDeleteSchedule(stream, name)) }

func (tx *Tx) onStream(op Op) {
	tx.buffer(func() error {
		tx.streamOps = append(tx.streamOps, op)
		return nil
	})
}

// CommitDelivery commits the records with the writes. The call fails with [ErrConflict] if the group's offset has moved.
func (tx *Tx) CommitDelivery(c *Consumer, d *Delivery) {
	tx.buffer(func() error {
		if c == nil || d == nil || c.keyspace.name != tx.keyspace.name {
			return invalid("the delivery is missing, or is of another keyspace", "poll in the transaction's keyspace")
		}
		unmoved, commit := c.commitParts(d)
		tx.offsetGuards, tx.streamOps = append(tx.offsetGuards, unmoved), append(tx.streamOps, commit)
		tx.partitions = append(tx.partitions, fmt.Sprintf("\x00%q%q%d", c.options.Group, c.options.Stream, d.Partition))
		return nil
	})
}

// FinishJob finishes the job with the writes. The call fails with [ErrFenced] if the job is finished, or went to another
// worker.
func (tx *Tx) FinishJob(job *Job) {
	tx.buffer(func() error {
		if job == nil || job.member == nil || job.member.group.keyspace.name != tx.keyspace.name {
			return invalid("the job is missing, or is of another keyspace", "take it in the transaction's keyspace")
		}
		tx.streamOps = append(tx.streamOps, OpAck(job))
		return nil
	})
}

func reading[T any](tx *Tx, read func() (T, error)) (none T, _ error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.err == nil {
		result, err := read()
		if tx.fail(advised(err)); tx.err == nil {
			return result, nil
		}
	}
	return none, tx.err
}

func (tx *Tx) buffer(change func() error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.hasEnded {
		panic(tx.err)
	}
	tx.fail(change())
}

func (tx *Tx) fail(err error) { tx.err = cmp.Or(tx.err, err) }

// end returns the run's first failure. The run does not change afterwards.
func (tx *Tx) end() error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	failure := tx.err
	tx.hasEnded, tx.err = true, invalid("the transaction's function has returned", "finish all work inside the function")
	return failure
}

func (tx *Tx) isKnown(key string) bool {
	_, isRead := tx.reads[key]
	w, isWritten := tx.writes[key]
	return isRead || isWritten && !w.isIncrement
}

func (tx *Tx) lookup(key string) Lookup {
	found := Lookup{tx.reads[key].Value, tx.reads[key].ModRevision != 0}
	if w, ok := tx.writes[key]; w.isIncrement {
		sum, err := found.plus(w.by)
		tx.fail(err)
		return sum
	} else if ok {
		found = w.Lookup
	}
	return Lookup{bytes.Clone(found.Value), found.Exists}
}

// load halves each refused chunk, since a node's refusal of a large read has no reason of its own.
func (tx *Tx) load(keys ...string) error {
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	for size := guardsMax; len(keys) > 0 && tx.err == nil; {
		size = min(size, len(keys))
		switch err := tx.loadChunk(keys[:size]); {
		case err == nil:
			keys = keys[size:]
		case size > 1 && hasCode(err, ErrInvalidArgument):
			size /= 2
		default:
			return err
		}
	}
	return tx.err
}

func (tx *Tx) loadChunk(keys []string) error {
	if len(keys) == 1 {
		entry, err := tx.keyspace.Get(tx.ctx, keys[0], Strong)
		if err = cmp.Or(err, tx.accept(entry.Receipt)); err != nil {
			return err
		}
		if entry.Exists && entry.ModRevision == 0 {
			return unguardable("has no revision")
		}
		tx.record(entry.Item)
		return nil
	}
	var wire wireBranch
	got, err := tx.keyspace.txnRequest(read, Txn{Then: convert(keys, OpGet)}).send(tx.ctx, &wire)
	if err = cmp.Or(err, tx.accept(got.receipt)); err != nil {
		return err
	}
	if len(wire.Responses) != len(keys) {
		return undecodable(fmt.Errorf("%d results for %d keys", len(wire.Responses), len(keys)), NotApplied)
	}
	for i, key := range keys {
		item := cmp.Or(wire.Responses[i].Get.Item, &wireItem{}).decode()
		item.Key = key
		tx.record(item)
	}
	return nil
}

// loadRange reads and guards enough keys for the limit, and returns the range that they cover.
func (tx *Tx) loadRange(span Range, limit int, isDescending bool) (Range, error) {
	for key, w := range tx.writes {
		if span.contains(key) && !w.Exists && !w.isIncrement {
			limit++
		}
	}
	items, digest, err := tx.fetch(span, limit, isDescending)
	if err != nil {
		return span, err
	}
	if isDescending {
		slices.Reverse(items)
	}
	if len(items) == limit && isDescending {
		span.Start = items[0].Key
	} else if len(items) == limit {
		span.End = items[limit-1].Key + "\x00"
	}
	tx.ranges = append(tx.ranges, span)
	tx.guard(Compare{withKeys(span, object{"target": "digest", "result": Equal, "value": digest})})
	for _, item := range items {
		if _, ok := tx.reads[item.Key]; !ok {
			tx.reads[item.Key] = item
		}
	}
	return span, nil
}

func (tx *Tx) fetch(span Range, count int, isDescending bool) (items []Item, digest string, err error) {
	o := ListOptions{Start: span.Start, End: span.End, Descending: isDescending, Read: Strong, NoSnapshot: true}
	for digest = "0"; ; {
		var page Page
		o.Limit = min(pageKeys, count-len(items))
		page, digest, err = tx.keyspace.list(tx.ctx, o, digest)
		items, o.Cursor, err = append(items, page.Items...), page.Next, cmp.Or(err, tx.accept(page.Receipt))
		if err == nil && digest == "" {
			err = unguardable("has no digest")
		}
		if err != nil || page.Next == "" || len(items) >= count {
			return items, digest, err
		}
	}
}

// record keeps only the first read of a key. A different later read makes the commit fail.
func (tx *Tx) record(item Item) {
	first, ok := tx.reads[item.Key]
	if !ok {
		tx.reads[item.Key] = item
	}
	if !ok || first.ModRevision != item.ModRevision {
		tx.guard(Unchanged(item.Key, item.ModRevision))
	}
}

func (tx *Tx) guard(compare Compare) {
	if tx.guards = append(tx.guards, compare); len(tx.guards) > guardsMax {
		tx.fail(tooManyGuards())
	}
}

func (tx *Tx) accept(receipt Receipt) error {
	if tx.requests++; receipt.Delivered != linearizable {
		return unguardable("is " + receipt.Delivered)
	}
	return nil
}

func (tx *Tx) ops() []Op {
	writes := convert(slices.Sorted(maps.Keys(tx.writes)), func(key string) Op {
		switch w := tx.writes[key]; {
		case w.isIncrement:
			return OpIncrement(key, w.by)
		case w.Exists:
			return OpPut(key, w.Value, w.expiry...)
		}
		return OpDelete(key)
	})
	return append(writes, tx.streamOps...)
}

func (tx *Tx) footprint() footprint {
	reads := slices.AppendSeq(slices.Clone(tx.partitions), maps.Keys(tx.reads))
	slices.Sort(reads)
	return footprint{reads, slices.AppendSeq(slices.Clone(tx.partitions), maps.Keys(tx.writes)), tx.ranges}
}

func (l Lookup) plus(by int64) (Lookup, error) {
	number, err := strconv.ParseInt(string(l.Value), 10, 64)
	if l.Exists && (err != nil || l.Value[0] == '+') {
		return l, invalid("an incremented key has no decimal integer of 64 bits", "put a number into the key")
	}
	number, err = checkedSum(number, by)
	return Lookup{strconv.AppendInt(nil, number, 10), true}, err
}

func checkedSum(a, b int64) (int64, error) {
	if (a+b > a) != (b > 0) {
		return 0, invalid(fmt.Sprintf("the sum of %d and %d exceeds 64 bits", a, b), "use smaller numbers")
	}
	return a + b, nil
}

func tooManyGuards() error {
	return invalid(fmt.Sprintf("the reads need more than %d compares", guardsMax),
		"read fewer keys, or list them: a list needs only one compare")
}

func unguardable(reason string) error {
	return invalid("a transaction cannot guard a read that "+reason, "use a Raft keyspace with a majority")
}
