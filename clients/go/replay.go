// One replay of a run by the job that has claimed it: its claim, its commits and its end.
//
// At most one commit is in flight, and none follows a commit whose outcome is unknown. Each commit names the last
// applied commit, so the node fences a worker whose view differs from the stored run.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	// tick is the interval of the commits that send late records, and ask for a cancellation. That must arrive within
	// a second.
	tick = 400 * time.Millisecond
	// claimAgainAfter is the wait of a job whose run has another state than this worker knows.
	claimAgainAfter = time.Second
	// commitStepsMax and unsentBytesMax keep a commit within one transaction of the node.
	commitStepsMax, unsentBytesMax = 128, 256 << 10
	// runErrorBytesMax is the part of an error that a node keeps.
	runErrorBytesMax = 2048
)

// runExit ends a replay with the job's result, or else with an error that the worker treats like that of any job.
type runExit struct {
	action jobAction
	delay  time.Duration
	err    error
}

type runCommit struct {
	After      int       `json:"after"`
	Sequence   int       `json:"sequence"`
	Steps      []newStep `json:"steps,omitempty"`
	Txn        any       `json:"txn,omitempty"`
	Progress   string    `json:"progress,omitempty"`
	Error      string    `json:"error,omitempty"`
	FailedStep string    `json:"failed_step,omitempty"`
	End        bool      `json:"end,omitempty"`
	Result     string    `json:"result,omitempty"`
}

type newStep struct {
	Name        string   `json:"name"`
	Kind        StepKind `json:"kind"`
	Value       string   `json:"value,omitempty"`
	DurationMs  int64    `json:"duration_ms"`
	Error       string   `json:"error,omitempty"`
	AttemptsMax int      `json:"attempts_max,omitempty"`
	DelayMs     *int64   `json:"delay_ms,omitempty"`
	Function    string   `json:"function,omitempty"`
	Key         string   `json:"key,omitempty"`
	Children    []string `json:"children,omitempty"`
}

// Worker returns the worker of the function's queue, which runs a [Function.Handler]. Its TimeLimit applies to each
// step, and its OnError gets each failed attempt.
func (f Function) Worker() Worker {
	worker := f.keyspace.Group(queuePrefix + f.name).Worker(queuePrefix + f.name)
	worker.function = &f
	return worker
}

// declare creates the queue. Like a worker, it outlasts outages, and returns nil once the context ends.
func (f Function) declare(ctx context.Context, onError func(error, *Job)) error {
	for failures := 1; ; failures++ {
		_, err := f.request(idempotent, "PUT").send(ctx, nil)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if !isOutage(asError(err)) {
			return err
		}
		onError(err, nil)
		sleep(ctx, takePause+backoff(failures))
	}
}

// Handler returns the handler for the function's [Function.Worker], which calls body with each run and its input. An
// error or a panic outside of a step fails the run without a retry, after its undos.
func (f Function) Handler[I, O any](body func(run *Run, input I) (O, error)) Handler {
	batcher := &runBatcher{function: f, createdAt: time.Now()}
	return func(ctx context.Context, job *Job) error {
		return batcher.handle(ctx, job, func(run *Run, text string) (string, error) {
			input, err := fromJSON[I]("the run's input", text)
			if err != nil {
				return "", err
			}
			return recordOf(body(run, input))
		})
	}
}

func (b *runBatcher) handle(ctx context.Context, job *Job, body func(*Run, string) (string, error)) error {
	if job.held == nil || job.Stream != queuePrefix+b.function.name {
		return invalid(fmt.Sprintf("the handler of function %s has got %v", b.function.name, job.Name()),
			"run the handler in the worker of the same function")
	}
	if len(job.Value) == 0 || !utf8.Valid(job.Value) {
		// Such a record names no run.
		return nil
	}
	r := &Run{
		ID: string(job.Value), Key: string(job.Key), batcher: b, job: job, sentAt: time.Now(),
		records: map[string]wireStep{}, seen: map[string]bool{},
	}
	r.ctx, r.end = context.WithCancelCause(ctx)
	r.running, r.stop = context.WithCancelCause(r.ctx)
	defer r.end(ErrSuspended)
	r.leave(runExit{err: cmp.Or(r.replay(body), error(undecodable(errors.New("the end has no verdict"), Unknown)))})
	switch delay := min(r.exit.delay, jobDelayMax); r.exit.action {
	case actionSnooze:
		return job.Snooze(ctx, delay)
	case actionFail:
		return job.FailFor(ctx, errors.New("a step failed"), delay)
	}
	return r.exit.err
}

// replay returns once the replay has ended, or cannot continue.
func (r *Run) replay(body func(*Run, string) (string, error)) error {
	claim := object{"version": r.batcher.function.version, "attempt": r.job.Attempt}
	claim["timestamp_ms"] = max(0, r.job.Timestamp.UnixMilli())
	outcome, err := r.exchange("claim", claim)
	if err = cmp.Or(err, r.check()); err != nil {
		return err
	}
	r.Version, r.idempotencyPrefix = outcome.Run.Version, outcome.Run.IdempotencyPrefix
	go r.keepTicking()
	result, err := caught(func() (string, error) { return body(r, outcome.Run.Input) })
	var isBusy bool
	if r.locked(func() { isBusy = r.isBusy }); isBusy && err == nil {
		err = invalid("the function has returned during a step", "wait for each step")
	}
	if err = cmp.Or(err, r.checkRunning(KindStep)); err == nil {
		_, err = r.commit(runCommit{End: true, Result: result})
	}
	if err == nil || r.ctx.Err() != nil {
		return cmp.Or(context.Cause(r.job.held.ctx), err)
	}
	return r.fail(err)
}

// fail records the function's error, and runs the undos.
func (r *Run) fail(err error) error {
	r.locked(func() { err, r.mistake = cmp.Or(r.mistake, err), nil })
	// The unsent steps go first, since their refusal must not prevent the error's record.
	_ = r.flush()
	var undos []stepCall
	r.locked(func() { r.mistake, undos = nil, r.undos })
	if isObstacle(err, false) {
		return err
	}
	failure := runCommit{Error: recordedText(err), End: len(undos) == 0}
	if e, ok := errors.AsType[*StepError](err); ok {
		failure.FailedStep = e.Step
	} else if !r.Cancelled() {
		r.report(fmt.Errorf("run %q: %w", r.ID, err))
	}
	r.stop(ErrRunCancelled)
	if _, err := r.commit(failure); err != nil || failure.End {
		return err
	}
	for _, undo := range slices.Backward(undos) {
		if _, err := r.attempt(undo); err != nil {
			return err
		}
	}
	_, err = r.commit(runCommit{End: true})
	return err
}

// keepTicking commits whenever the function is silent. The run's next call reports a failure.
func (r *Run) keepTicking() {
	for sleep(r.ctx, tick-time.Since(r.batcher.createdAt)%tick) {
		if r.commitMu.TryLock() {
			if time.Since(r.sentAt) >= tick/2 {
				_, _ = r.send(runCommit{})
			}
			r.commitMu.Unlock()
		}
	}
}

// record adds a completed step or a child to the next commit, which follows at once if it is full. The run's next call
// reports a failure of that commit, so that the step's undo is registered in any case.
func (r *Run) record(step newStep) {
	var isFull bool
	r.locked(func() {
		r.unsent, r.unsentBytes = append(r.unsent, step), r.unsentBytes+len(step.Value)
		isFull = len(r.unsent)+1 >= commitStepsMax || r.unsentBytes >= unsentBytesMax
	})
	if isFull {
		_ = r.flush()
	}
}

// flush returns once all earlier steps are durable.
func (r *Run) flush() error {
	r.commitMu.Lock()
	defer r.commitMu.Unlock()
	var isEmpty bool
	if r.locked(func() { isEmpty = len(r.unsent) == 0 }); isEmpty {
		return r.check()
	}
	_, err := r.send(runCommit{})
	return err
}

// commit sends the unsent steps together with these changes. It returns false if a compare did not hold.
func (r *Run) commit(commit runCommit) (isApplied bool, _ error) {
	r.commitMu.Lock()
	defer r.commitMu.Unlock()
	return r.send(commit)
}

// send needs commitMu.
func (r *Run) send(commit runCommit) (isApplied bool, _ error) {
	if err := r.check(); err != nil {
		return false, err
	}
	r.locked(func() {
		commit.Steps, commit.Progress = append(r.unsent, commit.Steps...), r.progress
		r.unsent, r.unsentBytes, r.progress = nil, 0, ""
	})
	commit.After, commit.Sequence, r.sentAt = r.applied, r.applied, time.Now()
	if len(commit.Steps) > 0 || commit.Progress != "" || commit.Error != "" || commit.End {
		r.sequence++
		commit.Sequence = r.sequence
	}
	outcome, refusal := r.exchange("commit", commit)
	if isApplied = refusal == nil && outcome.Verdict != "conflict"; isApplied {
		r.applied = commit.Sequence
	} else {
		r.locked(func() { r.progress = cmp.Or(r.progress, commit.Progress) })
	}
	switch err := r.check(); {
	case isApplied && commit.Txn != nil && r.ctx.Err() == nil:
		// The writes need their undo, even if another goroutine has made a mistake meanwhile.
		return true, nil
	case err != nil || refusal == nil:
		return isApplied, err
	case commit.Txn == nil:
		return false, r.noteMistake(refusal)
	case hasCode(refusal, ErrInvalidArgument):
		return false, Reject(refusal)
	}
	return false, refusal
}

// exchange sends an operation, and reads all steps of its outcome. An error is a refusal, unless the replay has ended.
func (r *Run) exchange(kind string, arguments any) (runOutcome, error) {
	first, err := r.exchangePage(kind, arguments)
	for page := first; err == nil && page.Next != "" && r.ctx.Err() == nil; {
		if page, err = r.exchangePage("steps_after", page.Next); err != nil {
			r.leave(runExit{err: err})
		}
	}
	return first, err
}

func (r *Run) exchangePage(kind string, arguments any) (runOutcome, error) {
	outcome, err := r.batcher.send(r.ctx, object{"id": r.ID, "offset": r.job.Offset, "token": r.job.token, kind: arguments})
	switch action := jobAction(outcome.Verdict); {
	case err != nil:
		r.leave(runExit{err: err})
		return outcome, err
	case outcome.Problem != nil:
		// A step's own writes can be fenced too. If the run is fenced instead, the commit of that failure shows it.
		if commit, _ := arguments.(runCommit); outcome.Problem.Code == ErrFenced && commit.Txn == nil {
			r.leave(runExit{action: actionSnooze, delay: claimAgainAfter})
		}
		return outcome, outcome.Problem
	case action == actionAck || action == actionSnooze || action == actionFail:
		r.leave(runExit{action: action, delay: milliseconds(outcome.DelayMs)})
	case action != "continue" && action != "conflict":
		r.leave(runExit{err: undecodable(fmt.Errorf("the verdict is %q", action), Unknown)})
	}
	r.locked(func() {
		for _, step := range outcome.Steps {
			r.records[step.Name] = step
		}
	})
	if outcome.Stopping {
		r.stop(ErrRunCancelled)
	}
	return outcome, nil
}

// leave ends the replay, unless it has ended.
func (r *Run) leave(exit runExit) {
	r.locked(func() {
		if r.exit == nil {
			r.exit = &exit
		}
	})
	r.end(ErrSuspended)
}

func (r *Run) report(err error) { r.job.held.dispatcher.options.OnError(err, r.job) }

// caught turns a panic into an error.
func caught(work func() (string, error)) (text string, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
		}
	}()
	text, err = work()
	return text, usable(err)
}

// recordOf returns the JSON text of a value that has been computed. Another attempt would fail in the same way.
func recordOf[T any](value T, err error) (string, error) {
	if err != nil {
		return "", err
	}
	text, err := toJSON(value)
	if len(text) > stepValueBytesMax {
		detail := fmt.Sprintf("a value of %d bytes is too large to record", len(text))
		return "", Reject(invalid(detail, "store it in a key, and pass the key"))
	}
	return text, Reject(err)
}

// recordedText is never empty, since a commit without an error would record a success.
func recordedText(err error) string {
	text := err.Error()
	return cmp.Or(strings.ToValidUTF8(text[:min(len(text), runErrorBytesMax)], ""), "an error without a text")
}
