// Delayed records, which can be listed, moved and cancelled until their time.

package quorate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"time"
)

// delayZone names the location of a DeliverAt from WithDelay: the estimate, the delay and the earliest time. A further
// field of NewRecord would break unkeyed literals.
const delayZone = "%d for a delay of %d, not before %d"

// WithDelay returns a record that waits at least this long after its request has arrived, whatever this machine's
// clock shows. Its DeliverAt is then an estimate. A change of that field replaces the delay.
func (n NewRecord) WithDelay(delay time.Duration) NewRecord {
	due, estimate := dueOf(n.DeliverAt), time.Now().Add(delay)
	if n.DeliverAt.After(estimate) {
		estimate = n.DeliverAt
	}
	name := fmt.Sprintf(delayZone, estimate.UnixMilli(), max(due.Delay, delay), due.At.UnixMilli())
	n.DeliverAt = estimate.In(time.FixedZone(name, 0))
	return n
}

// dueOf returns the times that a DeliverAt stands for.
func dueOf(deliverAt time.Time) Due {
	var estimateMs, delay, atMs int64
	_, err := fmt.Sscanf(deliverAt.Location().String(), delayZone, &estimateMs, &delay, &atMs)
	if err != nil || estimateMs != deliverAt.UnixMilli() {
		return Due{At: deliverAt}
	}
	return Due{time.UnixMilli(atMs), time.Duration(delay)}
}

// Due is the new time of a delayed record. With both fields, the later time counts. The zero value is now.
type Due struct {
	At time.Time
	// Delay counts from the request's arrival, on the leader's clock.
	Delay time.Duration
}

func (d Due) encode() object {
	fields := object{}
	if !d.At.IsZero() {
		fields["deliver_at_ms"] = d.At.UnixMilli()
	}
	if d.At.IsZero() || d.Delay != 0 {
		fields["delay_ms"] = max(d.Delay, 0).Milliseconds()
	}
	return fields
}

// IfWaiting is the effect of a put under the name of a record that still waits. The zero value is ReplaceWaiting.
type IfWaiting string

// ReplaceWaiting debounces a job, and KeepWaiting makes it unique.
const (
	ReplaceWaiting IfWaiting = "replace"
	KeepWaiting    IfWaiting = "keep"
)

// ReplaceWithin is like ReplaceWaiting, but the record is due at most this long after the first put that it replaces.
func ReplaceWithin(delayMax time.Duration) IfWaiting {
	return IfWaiting(fmt.Sprintf("%s within %d", ReplaceWaiting, delayMax.Milliseconds()))
}

func encodePut(record NewRecord, ifWaiting IfWaiting) object {
	fields := record.encode()
	rule, delayMaxMs, isLimited := strings.Cut(string(cmp.Or(ifWaiting, ReplaceWaiting)), " within ")
	if isLimited {
		fields["delay_max_ms"] = json.Number(delayMaxMs)
	}
	return object{"record": fields, "if_waiting": rule}
}

// RecordContent is a record that has no offset yet. A tombstone has a nil Value.
type RecordContent struct {
	Partition  int
	Key, Value []byte
	Headers    []Header
}

// DelayedRecord is a record that waits for its time.
type DelayedRecord struct {
	RecordContent
	// ID is the record's name, or an assigned ID, which begins with "@".
	ID        string
	DeliverAt time.Time
	Receipt   Receipt
}

// DelayedChanged is the result of a change of a delayed record or a schedule.
type DelayedChanged struct {
	// Found means that a record waited under the ID, or a schedule had the name, before the call.
	Found   bool
	Receipt Receipt
}

// DelayedCounts has the numbers of a stream's delayed records and schedules.
type DelayedCounts struct {
	Records, Schedules int64
	// Next is the earliest time of these records, or zero without a record.
	Next    time.Time
	Receipt Receipt
}

// PagingOptions sets the requests of a list. The zero value has the defaults.
type PagingOptions struct {
	// PageSize is the number of items in one request, up to 1,000. The default is 100.
	PageSize int
	Read     Level
}

// PutDelayed stores a record with a DeliverAt under a name, which is its ID.
func (s Stream) PutDelayed(
	ctx context.Context, name string, record NewRecord, ifWaiting IfWaiting, options ...WriteOption,
) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "PUT", "delayed", name).json(encodePut(record, ifWaiting)), options)
}

// GetDelayed returns the record that waits under a name or an assigned ID, or else nil.
func (s Stream) GetDelayed(ctx context.Context, id string, level ...Level) (*DelayedRecord, error) {
	var wire struct{ Record *wireDelayed }
	got, err := with(s.request(read, "GET", "delayed", id), level).send(ctx, &wire)
	return ifPresent(wire.Record, func(w wireDelayed) DelayedRecord { return w.decode(got.receipt) }), err
}

// Delayed yields the delayed records, the earliest first. The pages are no snapshot. An error is the last element.
func (s Stream) Delayed(ctx context.Context, options PagingOptions) iter.Seq2[DelayedRecord, error] {
	return paged(ctx, s, "delayed", options, wireDelayed.decode)
}

// CountDelayed returns the counts of the stream's description. They are nil while a shard
// of the stream is stopped.
func (s Stream) CountDelayed(ctx context.Context, level ...Level) (*DelayedCounts, error) {
	type wireCounts struct {
		Records, Schedules int64
		NextMs             *int64 `json:"next_ms"`
	}
	var wire struct{ Delayed *wireCounts }
	got, err := with(s.request(read, "GET"), level).send(ctx, &wire)
	return ifPresent(wire.Delayed, func(w wireCounts) DelayedCounts {
		return DelayedCounts{w.Records, w.Schedules, timeOrZero(w.NextMs), got.receipt}
	}), err
}

// MoveDelayed gives a delayed record another time. A past time appends the record now.
func (s Stream) MoveDelayed(ctx context.Context, id string, due Due, options ...WriteOption) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "PATCH", "delayed", id).json(due.encode()), options)
}

// CancelDelayed removes a delayed record. If the result has Found, the record never appears.
func (s Stream) CancelDelayed(ctx context.Context, id string, options ...WriteOption) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "DELETE", "delayed", id), options)
}

// OpPutDelayed stores a record with a DeliverAt under a name, which is its ID.
func OpPutDelayed(stream, name string, record NewRecord, ifWaiting IfWaiting) Op {
	fields := encodePut(record, ifWaiting)
	fields["stream"], fields["name"] = stream, name
	return Op{object{"put_delayed": fields}}
}

// OpMoveDelayed gives a delayed record another time. A missing record is no error.
func OpMoveDelayed(stream, id string, due Due) Op {
	fields := due.encode()
	fields["stream"], fields["id"] = stream, id
	return Op{object{"move_delayed": fields}}
}

// OpCancelDelayed removes a delayed record. A missing record is no error.
func OpCancelDelayed(stream, id string) Op {
	return Op{object{"cancel_delayed": object{"stream": stream, "id": id}}}
}

func changed(ctx context.Context, r *request, options []WriteOption) (result DelayedChanged, err error) {
	_, err = with(r, options).send(ctx, &result)
	return result, err
}

// paged yields a stream's delayed records or its schedules.
func paged[Wire, T any](
	ctx context.Context, s Stream, collection string, o PagingOptions, decode func(Wire, Receipt) T,
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for after := ""; ; {
			var wire struct {
				Records, Schedules []Wire
				Next               string
			}
			r := s.request(read, "GET", collection).optional("after", after).optional("read", string(o.Read))
			got, err := r.param("limit", cmp.Or(o.PageSize, 100)).send(ctx, &wire)
			if err != nil {
				yield(*new(T), err)
				return
			}
			for _, item := range append(wire.Records, wire.Schedules...) {
				if !yield(decode(item, got.receipt), nil) {
					return
				}
			}
			if after = wire.Next; after == "" {
				return
			}
		}
	}
}

func timeOrZero(ms *int64) time.Time {
	if ms == nil {
		return time.Time{}
	}
	return time.UnixMilli(*ms)
}

func (w wireRecord) content() RecordContent {
	record := w.decode()
	return RecordContent{record.Partition, record.Key, record.Value, record.Headers}
}

type wireDelayed struct {
	wireRecord
	ID          string
	DeliverAtMs int64 `json:"deliver_at_ms"`
}

func (w wireDelayed) decode(receipt Receipt) DelayedRecord {
	return DelayedRecord{w.content(), w.ID, time.UnixMilli(w.DeliverAtMs), receipt}
}
