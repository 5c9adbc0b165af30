// A job that a worker holds: its lease, its handler and its time limit.

package quorate

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// snoozeTime is the wait of a job that has met an outage or a lack of space.
	snoozeTime = 5 * time.Second
	// finishPause is the shortest interval at which Finish repeats its transaction. A disk stays full for much longer.
	finishPause = 250 * time.Millisecond
	// stopLag is the time by which the stop of a whole service may reach a handler's child process before the worker.
	stopLag = 500 * time.Millisecond
)

type heldJob struct {
	*Job
	dispatcher *dispatcher
	// ctx is the handler's context.
	ctx       context.Context
	interrupt context.CancelCauseFunc
	// lease ends when the lease is lost, or no longer needed.
	lease    context.Context
	endLease context.CancelFunc
	// lapse is the cause of ctx if an outage has outlasted the lease. The job's token may still be valid.
	lapse atomic.Pointer[Error]
	// unanswered counts the results that end the attempt and have no answer yet. It rises under the dispatcher's mutex,
	// as the result is queued. Otherwise the next take could overtake the result, and miss its change of the streams' order.
	unanswered atomic.Int32
	// unstarted releases a job that waits for a handler. It needs the dispatcher's mutex.
	unstarted *time.Timer
	// limit ends the handler's time. Each step of a durable function restarts it.
	limit *time.Timer
}

// hold renews a job whose lease has begun at takenAt or later.
func (d *dispatcher) hold(wire wireJob, takenAt time.Time) *heldJob {
	h := &heldJob{Job: d.member.job(wire), dispatcher: d}
	h.send, h.held = h.await, h
	h.ctx, h.interrupt = context.WithCancelCause(d.values)
	h.lease, h.endLease = context.WithCancel(context.Background())
	go h.keepLease(takenAt)
	return h
}

func (h *heldJob) await(ctx context.Context, result jobResult) (jobEffect, error) {
	var ends int32
	if result.action != actionRenew {
		ends = 1
	}
	p := h.dispatcher.pack(h.withBackoff(result))
	h.dispatcher.locked(func() {
		h.unanswered.Add(ends)
		h.dispatcher.enqueue(p)
	})
	defer h.unanswered.Add(-ends)
	select {
	case <-p.done:
		return p.effect, p.err
	case <-ctx.Done():
		e := contextError(ctx)
		e.Applied = Unknown
		return "", e
	}
}

// despiteLapse returns a context in which finished work is still reported after a lapse. The receiver may be nil.
func (h *heldJob) despiteLapse(ctx context.Context) (context.Context, context.CancelFunc) {
	if h == nil || !h.isLapse(context.Cause(ctx)) {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(h.lease, cancel)
	return ctx, func() { detach(); cancel() }
}

func (h *heldJob) isLapse(cause error) bool { return cause != nil && cause == error(h.lapse.Load()) }

// outlast waits after a failed finishing transaction, and returns whether to repeat it.
func (h *heldJob) outlast(ctx context.Context, err error, failures int) bool {
	if failures == 1 {
		h.dispatcher.options.OnError(err, nil)
	}
	return sleep(ctx, finishPause+backoff(failures)) && h.lease.Err() == nil
}

// withBackoff leaves the contract's backoff in place if the program's function panics or overflows.
func (h *heldJob) withBackoff(result jobResult) (completed jobResult) {
	defer func() {
		if value := recover(); value != nil {
			h.dispatcher.options.OnError(fmt.Errorf("Backoff has panicked: %v", value), h.Job)
			completed = result
		}
	}()
	if backoff := h.dispatcher.options.Backoff; backoff != nil && result.action == actionFail && result.delay == nil {
		if delay := backoff(h.Attempt); delay >= 0 {
			result.delay = new(min(delay, jobDelayMax))
		} else {
			h.dispatcher.options.OnError(invalid(fmt.Sprintf("Backoff has returned %v", delay),
				"return no negative time, and check for an overflow"), h.Job)
		}
	}
	return result
}

// afterError returns the result for a handler's error. Only a fault of the job costs an attempt.
func (h *heldJob) afterError(err error, text string) jobResult {
	d := h.dispatcher
	switch _, isEntrusted, _ := h.state(); {
	case h.isLapse(context.Cause(h.ctx)), wasStopped(err) && !sleep(d.stopping, stopLag), d.isSignalled.Load():
		return jobResult{action: actionRelease}
	case isObstacle(err, isEntrusted):
		return jobResult{action: actionSnooze, delay: new(snoozeTime)}
	case hasCode(err, ErrPermissionDenied) && !strings.HasPrefix(h.Stream, queuePrefix):
		// Further attempts would only repeat the job's outside effects. A replay repeats no recorded step.
		return jobResult{action: actionReject, text: text}
	}
	return jobResult{action: actionFail, text: text}
}

// usable replaces an error whose methods panic, such as a nil pointer of an error type.
func usable(err error) (checked error) {
	defer func() {
		if value := recover(); value != nil {
			checked = fmt.Errorf("the handler's error of type %T has panicked: %v; a success needs a plain nil", err, value)
		}
	}()
	if err != nil {
		_, _, _ = err.Error(), wasStopped(err), isObstacle(err, false)
	}
	return err
}

// run calls the handler, and posts its result.
func (h *heldJob) run() {
	d := h.dispatcher
	h.limit = time.AfterFunc(d.options.TimeLimit, h.exceedLimit)
	err := errors.New("the handler has ended its goroutine")
	ctx, endSpan := h.startSpan(h.ctx)
	defer func() {
		h.limit.Stop()
		text := fmt.Sprint(err)
		if value := recover(); value != nil {
			text = fmt.Sprint("panic: ", value)
			err = fmt.Errorf("%s\n%s", text, debug.Stack())
		}
		endSpan(err)
		wasInterrupted := h.ctx.Err() != nil
		h.interrupt(nil)
		result := jobResult{action: actionAck}
		if _, _, doubt := h.state(); err != nil {
			result = h.afterError(err, text)
		} else if doubt != "" {
			result = jobResult{action: actionFail, text: doubt}
		}
		// The cause of an interruption was reported before.
		if err != nil && !wasInterrupted {
			d.options.OnError(err, h.Job)
		}
		p := h.conclude(result)
		d.leave(h, p)
		h.watch(p, err == nil && !wasInterrupted)
	}()
	err = usable(d.handler(ctx, h.Job))
}

// conclude returns the parcel that ends the attempt with this result, or nil if the attempt has a result. The caller
// must queue the parcel, and watch it.
func (h *heldJob) conclude(result jobResult) *parcel {
	h.dispatcher.locked(func() { h.dispatcher.unreported++ })
	if h.endLease(); h.setResult() {
		return nil
	}
	result.job = h.Job
	return h.dispatcher.pack(h.withBackoff(result))
}

// watch reports a result that is lost, and a return that has not finished its job.
func (h *heldJob) watch(p *parcel, hasReturned bool) {
	defer h.dispatcher.locked(func() { h.dispatcher.unreported-- })
	if p == nil {
		return
	}
	report := h.dispatcher.options.OnError
	switch <-p.done; {
	case p.err != nil:
		report(p.err, h.Job)
	case !hasReturned:
	case p.effect == effectFenced:
		report(h.fenced(), h.Job)
	case p.effect == effectApplied && p.action == actionFail:
		// The failure has no effect if the handler's transaction has finished the job.
		report(notApplied(ErrConflict, fmt.Sprintf("%v has failed: %s", h.Name(), p.text),
			"check the outcome of the handler's call, and Ack the job if it needs no further attempt"), h.Job)
	}
}

// end gives the attempt a result in place of its handler, and tells the handler.
func (h *heldJob) end(result jobResult, cause error) {
	p := h.conclude(result)
	h.interrupt(cause)
	h.dispatcher.locked(func() { h.dispatcher.enqueue(p) })
	go h.watch(p, false)
}

func (h *heldJob) exceedLimit() {
	d := h.dispatcher
	if !d.isRunning(h) {
		return
	}
	detail := fmt.Sprintf("%v has exceeded its time limit of %v", h.Name(), d.options.TimeLimit)
	cause := notApplied(ErrDeadlineExceeded, detail, "make the handler faster, or raise TimeLimit")
	time.AfterFunc(d.options.Grace, func() { d.abandon(h) })
	result := jobResult{action: actionFail, text: detail}
	h.locked(func() {
		if h.isFinishing {
			result = jobResult{action: actionSnooze, delay: new(snoozeTime)}
		}
	})
	h.end(result, cause)
	d.options.OnError(cause, h.Job)
}

func (h *heldJob) keepLease(since time.Time) {
	lease := h.member.lease
	// The leader's clock may run faster.
	left := func() time.Duration { return time.Until(since.Add(lease - lease/50)) }
	// After a repeated take, the lease's start is uncertain. Its first renewal is then due at once, and needs time.
	expiry := time.AfterFunc(max(left(), lease/3), h.onLapse)
	defer expiry.Stop()
	for sleep(h.lease, time.Until(since.Add(lease/3))) {
		since = time.Now()
		p := h.dispatcher.postRenewal(h.Job)
		if p == nil {
			continue
		}
		select {
		case <-p.done:
		case <-h.lease.Done():
			return
		}
		switch _, isEntrusted, _ := h.state(); {
		case p.effect == effectApplied:
			expiry.Reset(left())
		case p.effect == effectFinished && isEntrusted:
			return
		case p.err == nil:
			h.lose(h.fenced())
		}
	}
}

// onLapse interrupts a handler that still works. The renewals continue, since only their answer shows a loss.
func (h *heldJob) onLapse() {
	var isDone bool
	if h.locked(func() { isDone = h.hasResult || h.isFinishing }); isDone || h.ctx.Err() != nil {
		return
	}
	cause := asError(h.lost("was not renewed in time, and may go to another worker"))
	h.lapse.Store(cause)
	h.interrupt(cause)
	h.dispatcher.options.OnError(cause, h.Job)
}

func (h *heldJob) lose(cause error) {
	hasResult, _, _ := h.state()
	if h.endLease(); !hasResult && h.ctx.Err() == nil {
		h.interrupt(cause)
		h.dispatcher.options.OnError(cause, h.Job)
	}
}
