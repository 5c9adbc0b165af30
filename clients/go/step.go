// The steps that run a program's code: their attempts, transactions and undos. A step begins only once all earlier
// steps are durable.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	// undoPrefix begins the name of the step that undoes another step.
	undoPrefix = "undo:"
	// stepNameBytesMax and stepValueBytesMax are the server's limits on a step's name and value.
	stepNameBytesMax, stepValueBytesMax = 128, 1 << 20
	// stepConflictsFor limits the repetitions of a step's transaction. The job's time limit usually comes first.
	stepConflictsFor = 24 * time.Hour
)

// Step is one attempt of a step.
type Step struct {
	// IdempotencyKey is equal in all attempts. Pass it to other systems, since an effect there may happen more than once.
	IdempotencyKey string
	// Attempt counts from 1.
	Attempt int
	undone  string
}

// Undone returns the value of the step that this step undoes.
func (s Step) Undone[T any]() (T, error) { return fromJSON[T]("the undone step's value", s.undone) }

// StepOption is an option of [Run.Step] and [Run.Transaction].
type StepOption struct{ apply func(*stepCall) }

// Attempts sets the number of attempts of a step and of its undo, up to 1000. The default is 5.
func Attempts(count int) StepOption { return StepOption{func(c *stepCall) { c.attempts = count }} }

// Backoff sets the wait after the first failed attempt, which grows with each further attempt. The default is 1 s.
func Backoff(first time.Duration) StepOption {
	return StepOption{func(c *stepCall) { c.backoffMs = new(max(0, first.Milliseconds())) }}
}

// Undo sets the code that undoes the completed step if the run fails or is cancelled. Undos run as steps, in reverse
// order, and a cancellation does not end their contexts.
func Undo(undo func(context.Context, Step) error) StepOption {
	plain := func(ctx context.Context, step Step) (string, error) { return "", undo(ctx, step) }
	return StepOption{func(c *stepCall) { c.undo = &stepBody{plain: plain} }}
}

// UndoInTransaction is [Undo] with writes that take effect exactly once.
func UndoInTransaction(undo func(*Tx, Step) error) StepOption {
	transaction := func(tx *Tx, step Step) (string, error) { return "", undo(tx, step) }
	return StepOption{func(c *stepCall) { c.undo = &stepBody{transaction: transaction} }}
}

// Reject marks a step's error, so that the step fails without a retry. It returns nil for nil.
func Reject(err error) error {
	if err == nil {
		return nil
	}
	return &rejection{err}
}

type rejection struct{ error }

func (r *rejection) Unwrap() error { return r.error }

// stepBody has one of the two functions. Each returns the step's value as JSON text.
type stepBody struct {
	plain       func(context.Context, Step) (string, error)
	transaction func(*Tx, Step) (string, error)
}

type stepCall struct {
	stepBody
	name, undone string
	kind         StepKind
	attempts     int
	backoffMs    *int64
	undo         *stepBody
}

// Step returns the recorded value of the step with this name, or else runs body, whose effects happen at least once.
// After an error or a panic, Step returns [ErrSuspended], and the run replays after a backoff. The last attempt's error
// is a [StepError]. The context is that of a [Handler], and also ends with [ErrRunCancelled].
func (r *Run) Step[T any](name string, body func(context.Context, Step) (T, error), options ...StepOption) (T, error) {
	plain := func(ctx context.Context, step Step) (string, error) { return recordOf(body(ctx, step)) }
	return r.step[T](stepCall{name: name, kind: KindStep, stepBody: stepBody{plain: plain}}, options)
}

// Transaction is a [Run.Step] whose writes commit with its record, so that they take effect exactly once. As in
// [Keyspace.Transaction], body runs again after a conflict.
func (r *Run) Transaction[T any](name string, body func(*Tx) (T, error), options ...StepOption) (T, error) {
	transaction := func(tx *Tx, _ Step) (string, error) { return recordOf(body(tx)) }
	return r.step[T](stepCall{name: name, kind: KindTransaction, stepBody: stepBody{transaction: transaction}}, options)
}

func (r *Run) step[T any](c stepCall, options []StepOption) (none T, _ error) {
	for _, option := range options {
		if option.apply != nil {
			option.apply(&c)
		}
	}
	// A node would refuse only the record, after the step's effect.
	if len(c.name) == 0 || len(c.name) > stepNameBytesMax || !utf8.ValidString(c.name) ||
		strings.ContainsFunc(c.name, unicode.IsControl) || strings.HasPrefix(c.name, undoPrefix) {
		_ = r.noteMistake(invalid(fmt.Sprintf("%.*q is not a valid name of a step", stepNameBytesMax, c.name),
			fmt.Sprintf("use 1 to %d bytes without control characters that do not begin with %s", stepNameBytesMax, undoPrefix)))
	}
	text, err := r.call(c.name, func() (string, error) { return r.attempt(c) })
	if err != nil {
		return none, err
	}
	if undo := c; c.undo != nil {
		undo.stepBody, undo.name, undo.kind, undo.undone = *c.undo, undoPrefix+c.name, KindUndo, text
		r.locked(func() { r.undos = append(r.undos, undo) })
		// A refusal of a later step must not drop this record, or a replay would miss the undo.
		if err := r.flush(); err != nil {
			return none, err
		}
	}
	// The first execution gets the same value as each replay.
	return fromJSON[T]("the value of step "+c.name, text)
}

// attempt returns the step's recorded outcome, or else makes one attempt.
func (r *Run) attempt(c stepCall) (text string, err error) {
	if text, hasEnded, err := r.outcomeOf(c.name); hasEnded {
		return text, err
	}
	if err := cmp.Or(r.flush(), r.checkRunning(c.kind)); err != nil {
		return "", err
	}
	held, ctx, began := r.job.held, r.running, time.Now()
	held.limit.Reset(held.dispatcher.options.TimeLimit)
	if c.kind == KindUndo {
		ctx = r.ctx
	}
	earlier, _ := r.recordAt(c.name)
	step := Step{r.idempotencyPrefix + "-" + c.name, earlier.Attempts + 1, c.undone}
	ended := func(value string) newStep {
		return newStep{Name: c.name, Kind: c.kind, Value: value, DurationMs: time.Since(began).Milliseconds()}
	}
	ctx, endSpan := r.batcher.function.keyspace.client.startStep(ctx, c.name)
	if c.transaction != nil {
		text, err = r.transact(ctx, c, step, ended)
	} else if text, err = caught(func() (string, error) { return c.plain(ctx, step) }); err == nil {
		r.record(ended(text))
	}
	if endSpan(err); err == nil {
		return text, nil
	}
	// As for any job, only a fault of the step costs an attempt. A denied transaction has no effect, and awaits its grant.
	isDenied := hasCode(err, ErrPermissionDenied)
	_, isRejected := errors.AsType[*rejection](err)
	awaitsGrant := isDenied && !isRejected && c.transaction != nil
	if r.check() == nil && (awaitsGrant || held.afterError(err, "").action != actionFail) {
		r.leave(runExit{err: err})
	}
	if r.checkRunning(c.kind) == nil {
		r.report(fmt.Errorf("step %q of run %q: %w", c.name, r.ID, err))
	}
	failure := ended("")
	failure.Error, failure.AttemptsMax, failure.DelayMs = recordedText(err), c.attempts, c.backoffMs
	if isRejected || isDenied {
		failure.AttemptsMax = 1
	}
	return r.conclude(failure)
}

// transact repeats a step's transaction until its commit has no conflict.
func (r *Run) transact(ctx context.Context, c stepCall, step Step, ended func(string) newStep) (string, error) {
	var text string
	commit := func(txn Txn) (bool, error) {
		request := r.batcher.function.keyspace.txnRequest(write, txn)
		if request.trace(ctx); request.err != nil {
			return false, Reject(request.err)
		}
		return r.commit(runCommit{Steps: []newStep{ended(text)}, Txn: rawJSON(string(request.body))})
	}
	f := &functionCall{ctx: ctx, until: time.Now().Add(stepConflictsFor), commitStep: commit}
	err := f.call(r.batcher.function.keyspace, func(tx *Tx) (err error) {
		text, err = caught(func() (string, error) { return c.transaction(tx, step) })
		return err
	})
	return text, err
}
