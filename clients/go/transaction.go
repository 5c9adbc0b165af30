// A transaction as a function: its runs, its turns and its commit.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// retryFor limits the runs of a function whose context has no deadline.
	retryFor = 30 * time.Second
	// commitTimeMax limits the quarter of a context's time that is kept for learning the commit's outcome.
	commitTimeMax = 2 * time.Second
	// settlePause is the shortest pause before a commit is sent again, which the retry budget does not limit.
	settlePause = 500 * time.Millisecond
	// settleAttempt lets a repeated commit outlast a queue for held keys.
	settleAttempt = 10 * time.Second
)

// Transaction runs a function, and commits its writes if none of its reads has changed. After a conflict the function
// runs again, so it must have no other effects. It never runs again after an unknown outcome.
//
// If the function or one of its reads fails, nothing is written. Conflicts end the call with [ErrConflict] near the
// context's deadline, or else after 30 s. A commit with an unknown outcome is sent again for as long. No commit begins
// in the last quarter of the context's time, or in the last 2 s if that is shorter.
func (k *Keyspace) Transaction(ctx context.Context, body func(*Tx) error) error {
	return k.runFunction(ctx, "", body)
}

// TransactionOnce is a [Keyspace.Transaction] of which at most one call with this key commits. A later call applies
// nothing: it fails with [ErrIdempotencyKeyReused], or succeeds if its commit is identical.
func (k *Keyspace) TransactionOnce(ctx context.Context, key IdempotencyKey, body func(*Tx) error) error {
	if err := checkPrintable("the idempotency key", string(key)); err != nil {
		return err
	}
	return k.runFunction(ctx, key, body)
}

type functionCall struct {
	ctx      context.Context
	keyspace *Keyspace
	key      IdempotencyKey
	// until ends all retries. The last commit begins commitTime before it.
	until      time.Time
	commitTime time.Duration
	turns      *turns
	turn       *turn
	// isInDoubt means that a lost commit can still apply. The caller's key does not record a commit that has failed.
	isInDoubt bool
	// commitStep sends the commit with the record of a run's step, and returns whether the compares held.
	commitStep func(Txn) (bool, error)
}

// verdict says whether a function must run again, and why.
type verdict int

const (
	finished verdict = iota
	conflicted
	lacksTurn
)

func (k *Keyspace) runFunction(ctx context.Context, key IdempotencyKey, body func(*Tx) error) error {
	if body == nil {
		return invalid("the transaction's function is nil", "pass a function")
	}
	f := &functionCall{ctx: ctx, key: key, until: time.Now().Add(retryFor)}
	if deadline, ok := ctx.Deadline(); ok {
		f.until, f.commitTime = deadline, min(commitTimeMax, time.Until(deadline)/4)
	}
	err := f.call(k, body)
	if err == nil || !f.isInDoubt {
		return err
	}
	e := *cmp.Or(asError(err), &Error{Code: ErrUnavailable, Detail: "after a commit without a response: " + err.Error()})
	e.Applied, e.IdempotencyKey = Unknown, key
	if e.Code != ErrIdempotencyKeyReused {
		e.NextStep = "call again with the same idempotency key: the function is applied only once"
	}
	return &e
}

// call repeats the function until a run counts.
func (f *functionCall) call(k *Keyspace, body func(*Tx) error) error {
	f.turns = k.client.turns.enter(k.name, newTurns)
	f.keyspace = &Keyspace{k.client, k.name, k.fence, &queue{turns: f.turns, until: f.until}}
	defer k.client.turns.leave(k.name)
	defer f.endTurn()
	for runs, conflicts := 1, 0; f.ctx.Err() == nil; runs++ {
		tx := newTx(f.ctx, f.keyspace)
		began := time.Now()
		next, err := f.run(tx, body)
		if next == finished {
			return err
		}
		f.endTurn()
		var pause time.Duration
		if next == conflicted {
			conflicts++
			pause = backoff(conflicts)
		}
		// The next run needs time too, but has a shorter queue for its requests.
		wait, stop := f.limited(f.until.Add(-f.commitTime - min(f.commitTime, attemptMin+2*time.Since(began))))
		if sleep(wait, pause) {
			f.turn = f.turns.take(wait, tx.footprint())
		}
		if errors.Is(wait.Err(), context.Canceled) {
			err = contextError(wait)
		} else if f.turn == nil {
			detail := fmt.Sprintf("other writes conflicted with all %d runs", runs)
			err = notApplied(ErrConflict, detail, "call again, with a later deadline")
		}
		if stop(); err != nil {
			return err
		}
	}
	return contextError(f.ctx)
}

func (f *functionCall) run(tx *Tx, body func(*Tx) error) (next verdict, err error) {
	returned := errors.New("the function panicked")
	defer func() {
		// Like an error, a panic counts only if the reads were consistent.
		if next, err = f.finish(tx, returned); next != finished {
			_ = recover()
		}
	}()
	returned = body(tx)
	return
}

// finish ends a run whose function returned this error.
func (f *functionCall) finish(tx *Tx, returned error) (verdict, error) {
	if failure := tx.end(); failure != nil {
		if errors.Is(returned, failure) {
			return finished, returned
		}
		return finished, failure
	}
	txn := Txn{When: slices.Concat(tx.guards, tx.offsetGuards), Then: tx.ops()}
	if f.commitStep != nil && len(tx.offsetGuards) > 0 {
		return finished, Reject(invalid("a step cannot commit a delivery", "start a run for each record"))
	}
	if returned != nil || len(txn.Then) == 0 && f.key == "" && f.commitStep == nil {
		return f.check(tx, returned)
	}
	if f.turn != nil {
		f.turns.update(f.turn, tx.footprint())
	} else if len(txn.When) > 0 && len(txn.Then) > 0 {
		if f.turn = f.turns.tryTake(tx.footprint()); f.turn == nil {
			return lacksTurn, nil
		}
	}
	if succeeded, err := f.commit(txn); succeeded || err != nil {
		return finished, advised(err)
	}
	if isUnmoved, err := f.holds(tx.offsetGuards); !isUnmoved {
		return finished, cmp.Or[error](err, notApplied(ErrConflict, "the group's offset has moved since the delivery", "poll again"))
	}
	return conflicted, nil
}

// check ends a run without a commit. Its result or error counts only if the function saw neither half of another
// transaction, nor the effect of an earlier call with its key.
func (f *functionCall) check(tx *Tx, returned error) (verdict, error) {
	if tx.requests > 1 {
		if isConsistent, err := f.holds(tx.guards); err != nil {
			return finished, err
		} else if !isConsistent {
			return conflicted, nil
		}
	}
	if f.key != "" && len(tx.guards) > 0 {
		never := CompareNumber(keyOf(tx.guards[0].wire), TargetVersion, Less, 0)
		if _, err := f.request(Txn{When: []Compare{never}}).send(f.ctx, nil); err != nil {
			asError(err).Applied = NotApplied
			return finished, err
		}
	}
	return finished, returned
}

func (f *functionCall) holds(compares []Compare) (bool, error) {
	if len(compares) == 0 {
		return true, nil
	}
	var wire wireBranch
	_, err := f.keyspace.txnRequest(read, Txn{When: compares}).send(f.ctx, &wire)
	return wire.Succeeded && err == nil, err
}

// commit settles an unknown outcome under the commit's key. The caller cannot do that with an automatic key: another
// run would send another request, which the key does not cover.
func (f *functionCall) commit(txn Txn) (succeeded bool, err error) {
	if f.commitStep != nil {
		return f.commitStep(txn)
	}
	var wire wireBranch
	r := f.request(txn)
	r.timeMin = f.commitTime
	_, err = r.send(f.ctx, &wire)
	f.isInDoubt = f.isInDoubt || f.key != "" && r.outcome == Unknown
	first := asError(err)
	if first == nil || first.Applied != Unknown || first.Code == ErrIdempotencyKeyReused {
		return wire.Succeeded, err
	}
	ctx, stop := f.limited(f.until)
	defer stop()
	r.timeMin, r.attemptLimit = 0, settleAttempt
	for r.key != "" && r.keyLeft() >= attemptMin && IsTemporary(err) && sleep(ctx, settlePause+rand.N(settlePause)) {
		if _, err = r.send(ctx, &wire); err == nil || r.isDecidedBy(asError(err)) {
			return wire.Succeeded, err
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		first = contextError(ctx)
	}
	first.Applied, first.IdempotencyKey, first.NextStep = Unknown, "", "read the keys to learn whether the commit happened"
	return false, first
}

func (f *functionCall) request(txn Txn) *request {
	r := f.keyspace.txnRequest(write, txn)
	if r.key = f.key; f.key != "" {
		r.param("remember", "success")
	}
	return r
}

// limited returns a context that ends at this time, with the call, or with the client.
func (f *functionCall) limited(until time.Time) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithDeadline(f.ctx, until)
	ctx, stop := during(ctx, f.keyspace.client.lifetime)
	return ctx, func() {
		stop()
		cancel()
	}
}

func (f *functionCall) endTurn() {
	if f.turn != nil {
		f.turns.end(f.turn)
		f.turn = nil
	}
}

// advised replaces a node's advice that a function cannot follow.
func advised(err error) error {
	switch e := asError(err); {
	case !hasCode(err, ErrInvalidArgument) || e.Applied != NotApplied:
	case e.Reason == "leaderless":
		e.NextStep = "run the function in a keyspace with replication = raft"
	case e.Reason == "idempotency_key" && e.Receipt != nil:
		// Only a commit that has run has a receipt: its results were too long for the key.
		e.NextStep = "write fewer keys in one function, or call it without an idempotency key"
	}
	return err
}
