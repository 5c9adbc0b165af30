// Members of consumer groups.

package quorate

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"time"
)

// ConsumerOptions has the settings of a consumer. Group and Stream are required.
type ConsumerOptions struct {
	Group, Stream string
	// Member is random by default. A restarted process with the same name need not wait for its old lease.
	Member string
	// Lease is the time after which an uncommitted delivery goes to another member. The default is 30 s.
	Lease time.Duration
	// Limit is the number of records in a delivery. The default is 100.
	Limit int
}

// Consumer is a member of a group, which processes one delivery at a time. Give each goroutine its own consumer.
// Goroutines that share one poll as further members, but only after two polls have overlapped or a superseded delivery
// was settled.
type Consumer struct {
	keyspace *Keyspace
	options  ConsumerOptions
	members  *members
}

// Consumer returns a member of a consumer group. The first delivery creates the group.
func (k *Keyspace) Consumer(options ConsumerOptions) *Consumer {
	options.Member = cmp.Or(options.Member, uniqueName())
	return &Consumer{k, options, newMembers(options.Member)}
}

// Delivery has records of one partition, which a poll has leased.
type Delivery struct {
	Partition int
	Records   []Record
	// Attempt counts the deliveries of these records, including this delivery.
	Attempt int
	// Skipped counts the offsets that retention or a trim removed before the group committed them.
	Skipped int64
	// Committed and Next are the group's offset before and after these records.
	Committed, Next int64
	Receipt         Receipt

	token    uint64
	streamID *uint64
	claim    *claim
	members  *members
}

// Poll returns records, or nil if none arrive within wait. A poll before the commit returns the records again.
func (c *Consumer) Poll(ctx context.Context, wait time.Duration) (*Delivery, error) {
	return c.poll(ctx, wait, c.keyspace.client.timeout)
}

// Deliveries polls until the context ends, or no node has worked for a minute. That error is the last element. The loop
// must commit each delivery.
func (c *Consumer) Deliveries(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		for {
			delivery, err := c.poll(ctx, firstAttempt, patience)
			if delivery == nil && err == nil {
				continue
			}
			if !yield(delivery, err) || err != nil {
				return
			}
		}
	}
}

func (c *Consumer) poll(ctx context.Context, wait, timeout time.Duration) (delivery *Delivery, _ error) {
	o := c.options
	o.Member = c.members.beginPoll()
	defer func() { c.members.endPoll(o.Member, delivery) }()
	body := object{
		"stream": o.Stream, "member": o.Member, "max": cmp.Or(o.Limit, 100),
		"lease_ms": cmp.Or(o.Lease, 30*time.Second).Milliseconds(), "wait_ms": wait.Milliseconds(),
	}
	for {
		r := c.keyspace.request(idempotent, "POST", "groups", o.Group, "poll").json(body).waiting(wait)
		r.timeout = timeout
		var wire struct {
			Delivery
			Records  []wireRecord
			Token    uint64
			StreamID *uint64 `json:"stream_id"`
			More     bool
		}
		if _, err := r.send(ctx, &wire); err != nil || len(wire.Records) == 0 && !wire.More {
			return nil, err
		}
		if d := wire.Delivery; len(wire.Records) > 0 {
			d.Records, d.token, d.streamID = convert(wire.Records, wireRecord.decode), wire.Token, wire.StreamID
			return &d, nil
		}
	}
}

// Commit commits the records. It fails with [ErrFenced] if they went to another member.
func (c *Consumer) Commit(ctx context.Context, d *Delivery) (Receipt, error) {
	if d == nil {
		return Receipt{}, nilDelivery()
	}
	defer d.settled()
	return c.settle(ctx, d, object{"next": d.Next})
}

// Retry gives the records back. They are delivered again after a pause, during which their partition waits.
func (c *Consumer) Retry(ctx context.Context, d *Delivery, pause time.Duration) (Receipt, error) {
	defer d.settled()
	return c.settle(ctx, d, object{"retry_in_ms": pause.Milliseconds()})
}

// Renew restarts the delivery's lease, for work that takes longer.
func (c *Consumer) Renew(ctx context.Context, d *Delivery) (Receipt, error) {
	return c.settle(ctx, d, object{})
}

// Transact applies Then and commits the records in one transaction, so that their effect happens exactly once. If it
// has not Succeeded, or its outcome is unknown, poll again. Else also runs if only the offset has moved.
func (c *Consumer) Transact(ctx context.Context, d *Delivery, txn Txn, options ...WriteOption) (Transacted, error) {
	if d == nil {
		return Transacted{}, nilDelivery()
	}
	defer d.settled()
	unmoved, commit := c.commitParts(d)
	txn.When, txn.Then = append(slices.Clip(txn.When), unmoved), append(slices.Clip(txn.Then), commit)
	return c.keyspace.Transact(ctx, txn, options...)
}

func (c *Consumer) commitParts(d *Delivery) (unmoved Compare, commit Op) {
	d.use()
	at := object{"group": c.options.Group, "stream": c.options.Stream, "partition": d.Partition}
	next := maps.Clone(at)
	next["next"], next["stream_id"] = d.Next, d.streamID
	return Compare{object{"committed_offset": at, "result": Equal, "value": d.Committed}}, Op{object{"commit_offset": next}}
}

func nilDelivery() error { return invalid("the delivery is nil", "check the result of Poll") }

func (c *Consumer) settle(ctx context.Context, d *Delivery, body object) (Receipt, error) {
	if d == nil {
		return Receipt{}, nilDelivery()
	}
	d.use()
	body["stream"], body["partition"], body["token"] = c.options.Stream, d.Partition, d.token
	return c.keyspace.request(idempotent, "POST", "groups", c.options.Group, "commit").json(body).receipt(ctx)
}
