// A call: one deadline for all attempts, failover, and only those retries that are safe.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"
)

// leaderlessFor limits the memory of a leaderless keyspace, which may be created again with another contract.
const leaderlessFor = 10 * time.Second

// uniqueName begins with the time, so that a node stores idempotency keys side by side. The runtime seeds its ChaCha8
// generator from the operating system.
func uniqueName() string {
	return fmt.Sprintf("%011x%016x%04x", time.Now().UnixMilli(), rand.Uint64(), rand.N(1<<16))
}

// send carries out the call, and decodes the response into result, unless that is nil.
func (r *request) send(ctx context.Context, result any) (reply, error) {
	if r.err != nil {
		return reply{}, r.err
	}
	ctx, stop := r.client.during(ctx)
	defer stop()
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		deadline = time.Now().Add(r.timeout + r.wait)
	}
	if !r.isExempt {
		own := r.client.keyspaceSlots.enter(r.keyspace, func() slots { return make(slots, runningMax) })
		defer r.client.keyspaceSlots.leave(r.keyspace)
		until := deadline.Add(-min(keptMax, time.Until(deadline)/10))
		if r.queue != nil {
			own, until = r.queue.turns.requests, deadline.Add(max(0, r.queue.until.Sub(deadline)))
		}
		if r.queue != nil && !r.queue.hasBegun {
			taken, err := r.queue.turns.admitNewcomer(ctx, r, until)
			if err != nil {
				return reply{}, err
			}
			defer taken.release()
			r.queue.hasBegun = true
		}
		for _, each := range []slots{own, r.client.slots} {
			if err := each.acquire(ctx, until); err != nil {
				return reply{}, err
			}
			defer each.release()
		}
	}
	if r.queue != nil && !hasDeadline {
		deadline = time.Now().Add(r.timeout)
	}
	if r.timeMin > 0 && time.Until(deadline) < r.timeMin {
		return reply{}, notApplied(ErrDeadlineExceeded, "too little time is left to learn a commit's outcome",
			"call again, with a later deadline")
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return r.sendWithKey(ctx, result)
}

// sendWithKey chooses the idempotency key. An automatic key never makes a write fail that would succeed without it.
func (r *request) sendWithKey(ctx context.Context, result any) (reply, error) {
	keySuffix := r.trace(ctx)
	if !r.needsAutomaticKey() {
		return r.repeat(ctx, result)
	}
	r.key = IdempotencyKey(automaticKeyPrefix + uniqueName() + keySuffix)
	got, err := r.repeat(ctx, result)
	if !hasCode(err, ErrInvalidArgument, ErrNoSpace) {
		return got, err
	}
	switch reason := asError(err).Reason; {
	case reason == "leaderless_idempotency_key":
		// Such a keyspace has also refused the attempts whose responses were lost.
		r.client.leaderlessUntil.Store(r.keyspace, time.Now().Add(leaderlessFor))
	case reason != "idempotency_key" || r.outcome != NotApplied:
		return got, err
	}
	r.key, r.keyLife = "", keyLife{}
	return r.repeat(ctx, result)
}

// receipt carries out a call that has no other result.
func (r *request) receipt(ctx context.Context) (Receipt, error) {
	got, err := r.send(ctx, nil)
	return got.receipt, err
}

func (r *request) needsAutomaticKey() bool {
	if ack := Ack(r.query.Get("ack")); r.kind != write || r.key != "" || ack == AckNone || ack == AckLeader {
		return false
	}
	until, ok := r.client.leaderlessUntil.Load(r.keyspace)
	return !ok || time.Now().After(until.(time.Time))
}

func (r *request) isRepeatable() bool { return r.kind != write || r.key != "" }

func (r *request) repeat(ctx context.Context, result any) (reply, error) {
	if ctx.Err() != nil {
		return reply{}, contextError(ctx)
	}
	nodes, tried, timeouts := r.client.nodes, failures{}, 0
	r.outcome = NotApplied
	deadline, _ := ctx.Deadline()
	// A node's refusal explains more than a later attempt that meets a dead node or the deadline.
	var refusal *Error
	r.client.budget.onCall()
	next := func() *node { return cmp.Or(nodes.near(r, tried), nodes.pick(tried)) }
	for attempts, node := 1, cmp.Or(nodes.leader(r), next()); ; attempts, node = attempts+1, next() {
		r.login = r.client.credentials.current(false)
		began, keyLeft := time.Now(), r.keyLeft()
		if keyLeft < attemptMin {
			return reply{}, r.finalError(keyExpired(), attempts-1)
		}
		limit := min(time.Until(deadline), keyLeft)
		if r.isRepeatable() {
			// The limit doubles once every node has exceeded it, so that a slow request can still finish.
			limit = min(limit, r.attemptLimit<<min(timeouts/nodes.count(), 5)+r.wait)
		}
		if !r.keyLife.began.IsZero() {
			r.header.Set("Quorate-Retry-Age-Ms", strconv.FormatInt(r.keyAge().Milliseconds(), 10))
		}
		got, e := r.attempt(ctx, node, limit, result)
		if e != nil && e.Reason == "key_expired" {
			// Only the nodes know every contract.
			r.keyLife.ttl = 0
		}
		if r.keyLeft() <= 0 {
			// The process was paused, so the request may have arrived after the key's end.
			e = keyExpired()
		}
		if e == nil {
			return got, nil
		}
		if r.kind != read && (r.outcome == NotApplied || r.isDecidedBy(e)) {
			r.outcome = e.Applied
		}
		if r.key != "" && r.outcome != NotApplied && r.keyLife.began.IsZero() {
			r.keyLife = r.keyLifeSince(began)
		}
		if e.Applied == NotApplied && ctx.Err() == nil && r.client.credentials.isOutdated(r.login, e) {
			continue
		}
		if r.blocks && isEndOfWait(e) && time.Until(deadline) < attemptMin {
			// A node responds just before the deadline, and would refuse a further wait at once.
			<-ctx.Done()
		}
		if !IsTemporary(e) || r.blocks && isEndOfWait(e) {
			return reply{}, r.finalError(e, attempts)
		}
		if r.keyLeft() < attemptMin {
			return reply{}, r.finalError(keyExpired(), attempts)
		}
		isCancelled := errors.Is(ctx.Err(), context.Canceled)
		if isBlameless := e.Code == ErrOverloaded || e.isReshard() || isCancelled && r.wait > 0; !isBlameless {
			nodes.avoid(node, e.Status == 0, tried)
		}
		if isCancelled {
			return reply{}, r.finalError(contextError(ctx), attempts)
		}
		if e.Code == ErrDeadlineExceeded {
			timeouts++
		}
		if e.Status != 0 && e.Code != ErrDeadlineExceeded {
			refusal = e
		}
		pause, ok := r.nextPause(e, attempts, time.Until(deadline)-attemptMin)
		if !ok {
			return reply{}, r.finalError(e.explainedBy(refusal), attempts)
		}
		if !sleep(ctx, pause) {
			return reply{}, r.finalError(contextError(ctx), attempts)
		}
		if r.outcome == Unknown {
			// A repeated poll must not count as a failed delivery.
			r.header.Set("Quorate-Repeated", "true")
			if r.repeatedBody != nil {
				r.json(r.repeatedBody)
			}
		}
	}
}

// isDecidedBy returns whether an error also states the outcome of all earlier attempts.
func (r *request) isDecidedBy(e *Error) bool {
	// An error with a receipt was decided in the keyspace's order, where an applied attempt would have left its key.
	isOrdered := e.Receipt != nil && e.Receipt.Degraded == nil && !r.query.Has("remember")
	return e.Applied == Applied || r.key != "" && e.Applied == NotApplied && (isOrdered || e.Code == ErrIdempotencyKeyReused)
}

// nextPause returns the pause after a temporary error, or false if no further attempt is allowed.
func (r *request) nextPause(e *Error, attempts int, left time.Duration) (time.Duration, bool) {
	pause, hasTriedAll := backoff(attempts), attempts >= r.client.nodes.count()
	after := func(asked time.Duration) time.Duration {
		if e.Code == ErrOverloaded || hasTriedAll {
			return pause + asked
		}
		return pause
	}
	estimate := time.Duration(e.RetryAfterMs) * time.Millisecond
	asked := cmp.Or(estimate, e.retryAfter)
	switch isRefusal := e.Applied == NotApplied && (e.Code == ErrUnavailable || e.Code == ErrOverloaded); {
	case !r.isRepeatable() && r.outcome != NotApplied:
		return 0, false
	case e.Status == 0 && e.Applied == NotApplied && !hasTriedAll:
		// A request that reached no node has caused no load, so the next node gets it at once.
		return 0, left > 0
	case e.isReshard():
		pause = min(pause, max(lastAttempt, left-lastAttempt))
		return pause, left > pause
	case isRefusal && asked > 0 && left > after(asked):
		return after(asked), true
	}
	// A header alone is no estimate, so a call with less time may pay for an earlier attempt.
	isFailover := e.Code == ErrUnavailable || e.Code == ErrNotLeader
	return after(estimate), left > after(estimate) && (r.isExempt || r.client.budget.take(isFailover))
}

// finalError adds the outcome of all attempts to the error that ends a call.
func (r *request) finalError(e *Error, attempts int) *Error {
	e.Applied, e.Attempts, e.IdempotencyKey = r.outcome, attempts, r.key
	switch {
	case r.outcome != Unknown || e.Code == ErrProvisional || e.Code == ErrIdempotencyKeyReused:
	case r.keyLeft() < attemptMin:
		e.IdempotencyKey, e.NextStep = "", keyExpired().NextStep
	case strings.HasPrefix(string(r.key), automaticKeyPrefix):
		e.NextStep = fmt.Sprintf("repeat the call within %d s with IdempotencyKey(%q)", r.keyLeft()/time.Second, r.key)
	case r.key != "":
		e.NextStep = "repeat the call with the same idempotency key: it is applied only once"
	case !r.isRepeatable():
		e.NextStep = "read the data that the call changes, and decide again"
	}
	return e
}

// isEndOfWait returns whether a node reports that the wait of a blocking request is over.
func isEndOfWait(err error) bool {
	return hasCode(err, ErrDeadlineExceeded) && asError(err).Status != 0
}
