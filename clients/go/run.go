// The calls of a function on its run: the rules that they share, waits and children.

package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// progressBytesMax is the server's limit.
const progressBytesMax = 1024

var (
	// ErrSuspended ends a replay, because the run waits or another worker has it. Return it like any other error. All
	// further calls of the run fail with it, and the function's result is ignored.
	ErrSuspended = errors.New("this replay of the run has ended")
	// ErrRunCancelled means that the run was cancelled or has failed, so that only its undos may still run.
	ErrRunCancelled = errors.New("the run was cancelled")
	// ErrWaitTimeout matches the [StepError] of a wait that has ended without its signal.
	ErrWaitTimeout = errors.New("the signal has not arrived in time")
)

// StepError means that a step's last attempt or a gathered child has failed, or that a wait has timed out.
type StepError struct {
	Step, Message string
	isTimeout     bool
}

func (e *StepError) Error() string { return fmt.Sprintf("step %s has failed: %s", e.Step, e.Message) }

// Is matches [ErrWaitTimeout] after a timeout.
func (e *StepError) Is(target error) bool { return e.isTimeout && target == ErrWaitTimeout }

// Run is a run within its function.
//
// The function replays from the top after each wait, retry and crash, and finds its recorded steps by their names. So
// clocks, random numbers and I/O belong in steps, and only steps get a context. Each name may be used once, and the
// calls must follow each other: children do concurrent work.
type Run struct {
	ID, Key string
	// Version is that of the code that has begun the run.
	Version int

	batcher           *runBatcher
	job               *Job
	idempotencyPrefix string
	// ctx ends with the replay. running also ends once only undos may run.
	ctx, running context.Context
	end, stop    context.CancelCauseFunc

	// commitMu is held during a commit, and guards the next fields.
	commitMu          sync.Mutex
	applied, sequence int
	sentAt            time.Time

	mu      sync.Mutex
	records map[string]wireStep
	// seen has the names that this replay has used.
	seen        map[string]bool
	unsent      []newStep
	unsentBytes int
	progress    string
	undos       []stepCall
	isBusy      bool
	// mistake fails the run, even if the function ignores it.
	mistake error
	exit    *runExit
}

// Child is a started child, for [Run.Gather].
type Child struct {
	RunName
	// Step is the name of the parent's step.
	Step string
}

// Cancelled reports whether the run was cancelled or has failed, so that only its undos may still run.
func (r *Run) Cancelled() bool { return context.Cause(r.running) == ErrRunCancelled }

// Progress sets the progress of up to 1 KiB, which the run's status shows within a second. A step may call it too.
func (r *Run) Progress(value any) error {
	text, err := toJSON(value)
	if len(text) > progressBytesMax {
		detail := fmt.Sprintf("a progress of %d bytes exceeds the limit of %d", len(text), progressBytesMax)
		return invalid(detail, "report a shorter value")
	}
	r.locked(func() { r.progress = cmp.Or(text, r.progress) })
	return err
}

// Sleep waits for a time. It returns [ErrSuspended] meanwhile, so the run holds no worker.
func (r *Run) Sleep(name string, duration time.Duration) error {
	_, err := r.suspend(newStep{Name: name, Kind: KindSleep, DelayMs: new(max(0, duration.Milliseconds()))})
	return err
}

// Wait returns the value of the signal with this name, or [ErrSuspended] until it arrives. After the timeout, the error
// matches [ErrWaitTimeout]. A timeout of 0 is no limit.
func (r *Run) Wait[T any](name string, timeout time.Duration) (none T, _ error) {
	step := newStep{Name: name, Kind: KindWait}
	if timeout != 0 {
		step.DelayMs = new(max(0, timeout.Milliseconds()))
	}
	text, err := r.suspend(step)
	if err != nil {
		return none, err
	}
	return fromJSON[T]("the signal "+name, text)
}

// Start starts a run of any function of the keyspace as a child. The child has no ID of its own choice.
func (r *Run) Start(name, function string, child NewRun) (Child, error) {
	_, err := r.call(name, func() (string, error) {
		if _, isStarted := r.recordAt(name); isStarted {
			return "", nil
		}
		if child.ID != "" {
			return "", invalid("a child's ID follows from its parent's ID and the step's name", "leave the ID empty")
		}
		input, err := toJSON(child.Input)
		if err = cmp.Or(r.checkRunning(KindChild), err); err == nil {
			r.record(newStep{Name: name, Kind: KindChild, Function: function, Value: input, Key: child.Key})
		}
		return "", err
	})
	return Child{RunName{function, r.ID + "~" + r.batcher.function.name + "~" + name}, name}, err
}

// Gather returns the results of these children in their order, or [ErrSuspended] until all have ended. It fails with a
// [StepError] as soon as a child has failed, while the other children continue.
func (r *Run) Gather[T any](name string, children []Child) ([]T, error) {
	if len(children) == 0 {
		return nil, nil
	}
	names := convert(children, func(child Child) string { return child.Step })
	if _, err := r.suspend(newStep{Name: name, Kind: KindGather, Children: names}); err != nil {
		return nil, err
	}
	results := make([]T, len(names))
	for i, child := range names {
		text, hasEnded, err := r.outcomeOf(child)
		if !hasEnded {
			err = fmt.Errorf("the recorded step %s has not gathered %s", name, child)
		} else if err == nil {
			results[i], err = fromJSON[T]("the result of "+child, text)
		}
		if err != nil {
			return nil, err
		}
	}
	return results, nil
}

// suspend commits a wait. Unless the wait has ended at once, that ends the replay.
func (r *Run) suspend(step newStep) (string, error) {
	return r.call(step.Name, func() (string, error) {
		if text, hasEnded, err := r.outcomeOf(step.Name); hasEnded {
			return text, err
		}
		return r.conclude(step)
	})
}

// conclude commits a wait or a failed attempt, and returns the outcome that the node has recorded for the step.
func (r *Run) conclude(step newStep) (string, error) {
	if err := r.checkRunning(step.Kind); err != nil {
		return "", err
	}
	if _, err := r.commit(runCommit{Steps: []newStep{step}}); err != nil {
		return "", err
	}
	if text, hasEnded, err := r.outcomeOf(step.Name); hasEnded {
		return text, err
	}
	return "", ErrRunCancelled
}

// call runs the work of one named call.
func (r *Run) call(name string, work func() (string, error)) (string, error) {
	if err := r.check(); err != nil {
		return "", err
	}
	var mistake error
	r.locked(func() {
		if r.isBusy {
			mistake = invalid(fmt.Sprintf("the step %q begins within another step, or beside it", name),
				"let the steps follow each other, and use children for concurrent work")
		} else if r.seen[name] {
			mistake = invalid(fmt.Sprintf("the step %q is used twice in one run", name),
				"give each step its own name, in a loop with a number")
		} else {
			r.isBusy, r.seen[name] = true, true
		}
	})
	if mistake != nil {
		return "", r.noteMistake(mistake)
	}
	defer r.locked(func() { r.isBusy = false })
	return work()
}

func (r *Run) recordAt(name string) (record wireStep, exists bool) {
	r.locked(func() { record, exists = r.records[name] })
	return record, exists
}

func (r *Run) outcomeOf(name string) (text string, hasEnded bool, _ error) {
	switch record, _ := r.recordAt(name); record.State {
	case StepCompleted:
		return record.Value, true, nil
	case StepFailed:
		return "", true, &StepError{name, record.Error, false}
	case StepTimedOut:
		return "", true, &StepError{name, ErrWaitTimeout.Error(), true}
	}
	return "", false, nil
}

// check fails if the run may make no further call.
func (r *Run) check() (err error) {
	if r.ctx.Err() != nil {
		return ErrSuspended
	}
	r.locked(func() { err = r.mistake })
	return err
}

// checkRunning fails if a step of this kind may no longer begin.
func (r *Run) checkRunning(kind StepKind) error {
	if err := r.check(); err != nil || kind == KindUndo || !r.Cancelled() {
		return err
	}
	return ErrRunCancelled
}

// noteMistake returns the first mistake.
func (r *Run) noteMistake(err error) (first error) {
	r.locked(func() {
		r.mistake = cmp.Or(r.mistake, err)
		first = r.mistake
	})
	return first
}

func (r *Run) locked(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}
