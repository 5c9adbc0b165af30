// Locks with fencing tokens. An election is a lock whose holder publishes a value.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// firstTry is the time that a node first gets for taking a free lock. It doubles while there is no other holder.
	firstTry         = 125 * time.Millisecond
	checkIntervalMax = time.Second
	forever          = 100 * 365 * 24 * time.Hour
)

// LockOptions has the settings of a lock or a campaign.
type LockOptions struct {
	// TTL is the time for which the lock outlives this process. The default is 10 s.
	TTL time.Duration
	// Wait limits the wait for other holders, which then ends with ErrLockHeld. Unlike a deadline of the context, it
	// never misses a free lock. By default TryLock does not wait, and other calls wait until their context ends.
	Wait time.Duration
}

// Lock is a held lock. A process can be paused after any check, so only the writes through Keyspace are safe.
type Lock struct {
	// Keyspace is a handle whose writes fail with ErrFenced once the lock is lost.
	Keyspace *Keyspace
	// Token is greater than that of every earlier holder.
	Token int64
	// Fence has the name and the token, for Keyspace.Fenced in another process.
	Fence   string
	Receipt Receipt

	queue   lockQueue
	lease   *Lease
	release func() error
}

// Lock waits for a lock, and holds it until [Lock.Release]. The context covers only the wait.
func (k *Keyspace) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	options.Wait = cmp.Or(options.Wait, forever)
	return k.TryLock(ctx, name, options)
}

// TryLock takes a free lock. It fails with [ErrLockHeld] if another client holds the lock.
func (k *Keyspace) TryLock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	return lockQueue{k, "locks", name}.acquire(ctx, object{}, options)
}

// Context ends once the lock is released or may be lost, whatever removed it. After a loss, [context.Cause] matches
// [ErrLeaseNotFound].
func (l *Lock) Context() context.Context { return l.lease.lifetime }

// Release fails with [ErrLeaseNotFound] if the lock was lost. After any other error, the lock expires by itself. Further
// calls return the first result.
func (l *Lock) Release() error { return l.release() }

func (l *Lock) revoke() error {
	keys, err := l.lease.revoke(l.queue.keyspace.client.timeout)
	if cause := context.Cause(l.Context()); err != nil && errors.Is(cause, ErrLeaseNotFound) {
		return cause
	}
	if err == nil && keys == 0 {
		return l.removed()
	}
	return err
}

// monitor detects a deletion of the lock's key, which leaves the lease alive.
func (l *Lock) monitor() {
	for sleep(l.Context(), min(checkIntervalMax, l.lease.ttl/3)) {
		var state wireLock
		_, err := l.queue.show().send(l.Context(), &state)
		if err == nil && state.Holder.Token != l.Token || errors.Is(err, ErrKeyspaceNotFound) {
			l.lease.end(l.removed())
		}
		if errors.Is(err, ErrPermissionDenied) {
			return
		}
	}
}

func (l *Lock) removed() error { return lost("the lock " + l.Fence + " was removed") }

// lockQueue names a lock or an election.
type lockQueue struct {
	keyspace         *Keyspace
	collection, name string
}

// wireLock has the token 0 if there is no holder.
type wireLock struct {
	Holder struct {
		Lease       LeaseID
		Token       int64
		ModRevision int64  `json:"mod_revision"`
		Value       []byte `json:"value_base64"`
	}
	Receipt Receipt
}

func (q lockQueue) show() *request {
	return q.keyspace.request(read, "GET", q.collection, q.name).param("read", Strong).exempt()
}

func (q lockQueue) acquire(ctx context.Context, body object, options LockOptions) (*Lock, error) {
	if q.keyspace.fence != nil {
		const detail = "a fenced handle takes no lock, since the writes under that lock could not carry both fences"
		return nil, invalid(detail, "take the lock through a handle without a fence")
	}
	until := time.Now().Add(min(options.Wait, forever))
	for failures := 1; ; failures++ {
		lease, err := q.keyspace.Lease(ctx, LeaseOptions{TTL: options.TTL, Beside: q.name})
		if err == nil {
			lock := &Lock{queue: q, lease: lease}
			if err = lock.waitInQueue(ctx, body, until); err == nil {
				lock.Keyspace, lock.release = q.keyspace.Fenced(lock.Fence), sync.OnceValue(lock.revoke)
				go lock.monitor()
				return lock, nil
			}
			lease.Abandon()
			leave(ctx, lease.discard)
		}
		// A waiter that has lost its lease or its place begins again.
		if !IsTemporary(err) && !hasCode(err, ErrLeaseNotFound) && ctx.Err() == nil {
			return nil, err
		}
		if e := asError(err); !time.Now().Before(until) {
			e.IdempotencyKey, e.NextStep = "", "ask again, or wait longer"
			return nil, e
		}
		if !sleep(ctx, backoff(failures)) {
			return nil, contextError(ctx)
		}
	}
}

// waitInQueue sets the lock's token, fence and receipt.
func (l *Lock) waitInQueue(ctx context.Context, body object, until time.Time) error {
	q := l.queue
	ctx, stop := during(ctx, l.Context())
	defer stop()
	ctx, cancel := withDefaultTimeout(ctx, max(0, time.Until(until))+q.keyspace.client.timeout)
	defer cancel()
	body["lease"], body["keep_place"] = l.lease.ID, true
	for try := firstTry; ; {
		r := q.keyspace.request(idempotent, "POST", q.collection, q.name).json(body)
		r.waiting(min(firstAttempt, max(try, time.Until(until)))).blocks = true
		var grant struct {
			Token int64
			Fence string
		}
		if got, err := r.send(ctx, &grant); !isEndOfWait(err) {
			l.Token, l.Fence, l.Receipt = grant.Token, grant.Fence, got.receipt
			return err
		}
		if time.Now().Before(until) {
			continue
		}
		// A node has one time limit for the write and the wait, so its timeout does not show that the lock is held.
		var state wireLock
		_, err := q.show().send(ctx, &state)
		// A user who may only write cannot see the holder.
		isHidden := errors.Is(err, ErrPermissionDenied)
		if err != nil && !isHidden {
			return err
		}
		if state.Holder.Token != 0 && state.Holder.Lease != l.lease.ID || isHidden && try >= checkIntervalMax {
			detail := fmt.Sprintf("another client still holds %q", q.name)
			return &Error{Code: ErrDeadlineExceeded, Applied: NotApplied, Detail: detail, cause: ErrLockHeld}
		}
		try = min(2*try, firstAttempt)
	}
}
