// Elections: one leader at a time, with a fenced handle and a value that others can observe.

package quorate

import (
	"cmp"
	"context"
	"iter"
)

// Election is a handle for one election.
type Election struct{ queue lockQueue }

// Election returns a handle. It sends no request.
func (k *Keyspace) Election(name string) Election { return Election{lockQueue{k, "elections", name}} }

// Leader is the state of an election.
type Leader struct {
	Exists  bool
	Value   []byte
	Token   int64
	Receipt Receipt
}

func (w wireLock) leader() Leader {
	return Leader{w.Holder.Token != 0, w.Holder.Value, w.Holder.Token, w.Receipt}
}

// Leadership is the lock of an election's leader. [Lock.Release] resigns.
type Leadership struct{ *Lock }

// Campaign waits until this client leads, also through outages. The value is typically its address.
func (e Election) Campaign(ctx context.Context, value []byte, options LockOptions) (Leadership, error) {
	options.Wait = cmp.Or(options.Wait, forever)
	lock, err := e.queue.acquire(ctx, object{"value_base64": encode(value)}, options)
	return Leadership{lock}, err
}

// Proclaim replaces the published value. It fails with [ErrFenced] once the leadership is lost.
func (l Leadership) Proclaim(ctx context.Context, value []byte) (Receipt, error) {
	r := l.queue.keyspace.request(write, "PUT", l.queue.collection, l.queue.name)
	return r.json(object{"lease": l.lease.ID, "token": l.Token, "value_base64": encode(value)}).receipt(ctx)
}

// Leader returns the present leader, by a strong read.
func (e Election) Leader(ctx context.Context) (Leader, error) {
	var state wireLock
	_, err := e.queue.show().send(ctx, &state)
	return state.leader(), err
}

// Observe yields the present leader, and then the leader after each change. A slow loop skips to the newest state. An
// error is the last element.
func (e Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		r := e.queue.show()
		r.timeout = patience
		for {
			var state wireLock
			_, err := r.send(ctx, &state)
			if r.blocks && isEndOfWait(err) {
				continue
			}
			if !yield(state.leader(), err) || err != nil {
				return
			}
			r.param("known_token", state.Holder.Token).param("known_mod_revision", state.Holder.ModRevision)
			r.waiting(firstAttempt).blocks = true
		}
	}
}
