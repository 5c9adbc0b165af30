// One run of a worker. It has at most two requests in flight: a take with results, and results alone.

package quorate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A lease counts from the start of its take, so a take waits for at most a sixth of the lease, within these bounds.
	takeWaitMin, takeWaitMax = 100 * time.Millisecond, 5 * time.Second
	// takePause is the shortest pause after a failed request, or after a take that came back early without a job.
	takePause = 100 * time.Millisecond
	// interruptAge is the age that a stop lets a take reach, so that the recovery of its jobs does not overtake it.
	interruptAge = 250 * time.Millisecond
	// recoveryTime is the time for which a stop tries to recover the jobs of an interrupted take.
	recoveryTime = 5 * time.Second
	// flushTime follows the grace period, for the last results. By default, a stop then fits into Kubernetes' 30 s.
	flushTime = 4 * time.Second
	// stuckMin is the number of stuck handlers that ends a worker with a lower concurrency. Only an exit frees them.
	stuckMin = 16
	// readyMax is the time after which a job without a handler is released. A handler may continue after its job's
	// result or transaction.
	readyMax = time.Second
)

type dispatcher struct {
	member  *groupMember
	handler Handler
	options WorkerOptions
	// values never ends. stopping ends when the worker takes no more jobs, and sending when it makes no more requests.
	values, stopping, sending context.Context
	stop                      context.CancelFunc
	endSending                context.CancelCauseFunc
	// isSignalled means that a signal has stopped the worker, and perhaps whatever a handler waits for.
	isSignalled atomic.Bool

	mu      sync.Mutex
	changed sync.Cond
	outbox  outbox
	streams streamOrder
	// ready has the jobs that wait for the return of a handler whose own job already has its result or transaction.
	ready          []*heldJob
	running, stuck map[*heldJob]bool
	// unreported counts the attempts whose last result OnError may still hear of.
	unreported int
	// isTakingNow means that a take without a wait is in flight or due, so that results can wait for a take.
	isTakingNow bool
	// awaitsHandler means that the next take is due as soon as a handler is free.
	awaitsHandler bool
	isSending     bool
	// carriesFrom is the time until which transactions go alone.
	carriesFrom time.Time
	failure     error
}

func newDispatcher(ctx context.Context, w Worker, handler Handler, o WorkerOptions) *dispatcher {
	d := &dispatcher{
		member: w.group.member(o.Member, o.Lease), streams: streamOrder{preferred: w.streams}, handler: handler, options: o,
		values: context.WithoutCancel(ctx), outbox: outbox{sent: map[*Job]bool{}},
		running: map[*heldJob]bool{}, stuck: map[*heldJob]bool{},
	}
	// A silent node must leave time for another node.
	d.member.attemptLimit = min(firstAttempt, o.Lease/4+attemptMin)
	d.stopping, d.stop = context.WithCancel(ctx)
	d.sending, d.endSending = context.WithCancelCause(d.values)
	d.changed.L = &d.mu
	return d
}

func (d *dispatcher) run() error {
	lifetime := d.member.group.keyspace.client.lifetime
	defer context.AfterFunc(lifetime, func() { d.abort(contextError(lifetime)) })()
	patient, hurry := context.WithCancel(lifetime)
	defer hurry()
	if d.options.Signals {
		defer onTermination(func() {
			if d.isSignalled.Swap(true) {
				hurry()
			}
			d.stop()
		})()
	}
	taking := make(chan struct{})
	go func() {
		defer close(taking)
		d.takeJobs()
	}()
	<-d.stopping.Done()

	grace, cancel := context.WithTimeout(patient, d.options.Grace)
	defer cancel()
	context.AfterFunc(grace, func() {
		d.wake()
		time.AfterFunc(flushTime, func() {
			d.endSending(notApplied(ErrCancelled, "the worker has stopped before a node confirmed the result",
				"none: an unfinished job runs again after its lease"))
		})
	})
	// A waiting take of this worker must not get the released jobs.
	<-taking
	var rest []*heldJob
	d.locked(func() { rest, d.ready = d.ready, nil })
	release(rest)
	d.locked(func() {
		d.waitFor(func() bool { return len(d.running) == 0 || grace.Err() != nil })
		rest = slices.Collect(maps.Keys(d.running))
		clear(d.running)
	})
	release(rest)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waitFor(func() bool { return d.outbox.size() == 0 && d.unreported == 0 })
	return d.failure
}

// release gives jobs back without counting their attempts.
func release(jobs []*heldJob) {
	for _, h := range jobs {
		stopped := notApplied(ErrCancelled, "the worker has stopped", "stop the work on this job, which runs again")
		h.end(jobResult{action: actionRelease}, stopped)
	}
}

func (d *dispatcher) takeJobs() {
	wait := min(max(d.member.lease/6, takeWaitMin), takeWaitMax)
	if d.options.UntilIdle {
		wait = takeWaitMin
	}
	take, takenAt := jobTake{id: takeID()}, time.Time{}
	for failures := 0; ; {
		var batch []*parcel
		var isLast bool
		d.locked(func() {
			d.isTakingNow, d.awaitsHandler = false, true
			for d.stopping.Err() == nil && d.free() <= 0 {
				d.sendResults()
				d.changed.Wait()
			}
			if d.awaitsHandler, take.limit, take.wait = false, 0, 0; d.stopping.Err() == nil {
				take.streams, take.limit, batch = d.streams.next(), max(1, d.free()), d.outbox.drain()
			}
			d.isTakingNow = len(batch) > 0
			// A request with results is answered at once, so only a request without any proves that no job is ready.
			isIdle := len(d.running)+len(d.ready)+d.outbox.size()+len(batch) == 0
			isLast = d.options.UntilIdle && isIdle && !take.isRepeated
		})
		if take.limit == 0 {
			break
		}
		if len(batch) == 0 && !isLast {
			take.wait = wait
		}
		sentAt := time.Now()
		if !take.isRepeated {
			takenAt = sentAt
		}
		ctx, interrupt := context.WithCancel(d.values)
		detach := context.AfterFunc(d.stopping, func() { time.AfterFunc(interruptAge-time.Since(sentAt), interrupt) })
		wire, e := d.request(ctx, &take, batch)
		detach()
		interrupt()
		var pause time.Duration
		if e != nil {
			take.isRepeated = take.isRepeated || e.Applied != NotApplied
			if !isOutage(e) && d.stopping.Err() == nil {
				d.abort(e)
			}
			failures++
			pause = takePause + backoff(failures)
		} else {
			take.id, take.isRepeated, failures = takeID(), false, 0
			// A handler may have its result before this loop continues. The next take carries that result too.
			var queued int
			d.locked(func() { d.isTakingNow, queued = true, len(d.outbox.queued) })
			d.accept(wire, takenAt)
			if len(wire.Transactions) > 0 && len(wire.Jobs) >= take.limit {
				d.gather(queued+len(wire.Jobs), time.Since(sentAt))
			}
			if isLast && len(wire.Jobs) == 0 {
				d.stop()
			}
			if len(wire.Jobs) == 0 && time.Since(sentAt) < take.wait/2 {
				pause = takePause
			}
		}
		if pause > 0 {
			d.locked(func() { d.isTakingNow = false })
			sleep(d.stopping, pause)
		}
	}
	if take.isRepeated {
		ctx, cancel := context.WithTimeout(d.sending, recoveryTime)
		defer cancel()
		if wire, e := d.request(ctx, &take, nil); e == nil {
			d.accept(wire, takenAt)
		}
	}
}

// gather waits until this many results are queued, but no longer than the last request took. A commit costs about the
// same for few transactions as for many. Without this wait, the handlers divide into groups that take turns, each with
// its own commit.
func (d *dispatcher) gather(count int, took time.Duration) {
	var isLate bool
	defer time.AfterFunc(min(took, gatherMax), func() { d.locked(func() { isLate = true }) }).Stop()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waitFor(func() bool { return isLate || len(d.outbox.queued) >= min(count, gatheredMax) })
}

// free counts a handler as free while its result is on the way, so that one request can carry it and replace its job.
func (d *dispatcher) free() int {
	busy := len(d.ready)
	for h := range d.running {
		if h.unanswered.Load() == 0 || h.ctx.Err() != nil {
			busy++
		}
	}
	return min(jobsMax, d.options.Concurrency-busy)
}

// hasStrandedResults returns whether there are results that no take carries soon.
func (d *dispatcher) hasStrandedResults() bool {
	return len(d.outbox.queued) > 0 && !(d.awaitsHandler && d.free() > 0) && d.outbox.has(d.isTakingNow)
}

// sendResults needs the mutex.
func (d *dispatcher) sendResults() {
	if d.isSending || !d.hasStrandedResults() {
		return
	}
	d.isSending = true
	go func() {
		for failures := 0; ; {
			var batch []*parcel
			d.locked(func() {
				if d.isSending = d.hasStrandedResults(); d.isSending {
					batch = d.outbox.drain()
				}
			})
			if batch == nil {
				return
			}
			if _, e := d.request(d.sending, nil, batch); e != nil && isOutage(e) {
				failures++
				sleep(d.sending, takePause+backoff(failures))
			} else {
				failures = 0
			}
		}
	}()
}

func (d *dispatcher) request(ctx context.Context, take *jobTake, batch []*parcel) (wireWork, *Error) {
	wire, err := d.member.work(ctx, take, convert(batch, func(p *parcel) jobResult { return p.jobResult }))
	if err == nil {
		d.locked(func() {
			if slices.ContainsFunc(wire.Transactions, wireOutcome.isLate) {
				d.carriesFrom = time.Now().Add(lateFor)
			}
			d.outbox.answer(batch, wire)
		})
		return wire, nil
	}
	// The results of a refused take may succeed without it.
	e := asError(err)
	// The transactions may have been the only reason for a refusal, so the rest is repeated as after an outage.
	isRefused := e.Code == ErrInvalidArgument && slices.ContainsFunc(batch, func(p *parcel) bool { return p.txn != nil })
	if isRefused {
		e.Code = ErrUnavailable
		d.locked(func() { d.carriesFrom = time.Now().Add(refusedFor) })
	}
	isOver, isFinal := d.sending.Err() != nil, take == nil && !isOutage(e)
	if isOver {
		e, isFinal = contextError(d.sending), true
		e.Applied = Unknown
	} else if isFinal {
		d.abort(e)
	} else if isOutage(e) && !isRefused && (take == nil || d.stopping.Err() == nil || take.limit == 0) {
		d.options.OnError(e, nil)
	}
	d.locked(func() { d.outbox.fail(batch, e, isFinal) })
	return wire, e
}

// isOutage returns whether the same request may succeed later.
func isOutage(e *Error) bool { return IsTemporary(e) || hasCode(e, ErrNoSpace, ErrQuotaExceeded) }

// isObstacle returns whether an error is a passing state of the cluster, and no fault of the job. A conflict or a
// timeout counts only in the transaction that finishes the job, since a handler may cause either by itself.
func isObstacle(err error, isInFinish bool) bool {
	if hasCode(err, ErrConflict, ErrDeadlineExceeded) {
		return isInFinish
	}
	return asError(err) != nil && isOutage(asError(err))
}

func (d *dispatcher) accept(wire wireWork, takenAt time.Time) {
	jobs := convert(wire.Jobs, func(w wireJob) *heldJob { return d.hold(w, takenAt) })
	d.locked(func() {
		d.ready = append(d.ready, jobs...)
		d.startHandlers()
		for _, h := range d.ready[max(0, len(d.ready)-len(jobs)):] {
			h.unstarted = time.AfterFunc(min(readyMax, d.member.lease/3), func() { d.releaseUnstarted(h) })
		}
	})
	if wire.Removed > 0 {
		detail := fmt.Sprintf("retention has removed %d unfinished jobs", wire.Removed)
		d.options.OnError(notApplied(ErrCompacted, detail, "give the stream cleanup = consumed"), nil)
	}
}

// releaseUnstarted leaves a job that has found no handler to other workers. A stop releases such jobs itself.
func (d *dispatcher) releaseUnstarted(h *heldJob) {
	at := -1
	d.locked(func() {
		if at = slices.Index(d.ready, h); at >= 0 {
			// A stop must wait for the release.
			d.ready, d.unreported = slices.Delete(d.ready, at, at+1), d.unreported+1
		}
	})
	if at >= 0 {
		release([]*heldJob{h})
		d.locked(func() { d.unreported-- })
	}
}

// startHandlers needs the mutex.
func (d *dispatcher) startHandlers() {
	for len(d.ready) > 0 && len(d.running) < d.options.Concurrency && d.stopping.Err() == nil {
		h := d.ready[0]
		d.ready[0], d.ready = nil, d.ready[1:]
		if h.unstarted != nil {
			h.unstarted.Stop()
		}
		if h.ctx.Err() != nil {
			go release([]*heldJob{h})
			continue
		}
		d.running[h] = true
		go h.run()
	}
}

// leave frees a handler's place and queues its result in one step, so that the next take carries the result.
func (d *dispatcher) leave(h *heldJob, p *parcel) {
	d.locked(func() {
		d.enqueue(p)
		delete(d.running, h)
		delete(d.stuck, h)
		d.startHandlers()
	})
}

func (d *dispatcher) isRunning(h *heldJob) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running[h]
}

// abandon gives the place of a stuck handler to another job.
func (d *dispatcher) abandon(h *heldJob) {
	const nextStep = "pass the handler's context to its waits"
	var isStuck bool
	d.locked(func() {
		if isStuck = d.running[h]; !isStuck {
			return
		}
		delete(d.running, h)
		if d.stuck[h] = true; len(d.stuck) >= max(stuckMin, d.options.Concurrency) {
			detail := fmt.Sprintf("the worker has stopped, since %d handlers ignore their time limit", len(d.stuck))
			d.failure = cmp.Or[error](d.failure, notApplied(ErrCancelled, detail, "restart the process, and "+nextStep))
			d.stop()
		}
		d.startHandlers()
	})
	if isStuck {
		detail := fmt.Sprintf("the handler of %v ignores its time limit, and another handler takes its place", h.Name())
		d.options.OnError(notApplied(ErrDeadlineExceeded, detail, nextStep), h.Job)
	}
}

func (d *dispatcher) pack(result jobResult) *parcel {
	return &parcel{jobResult: result, done: make(chan struct{})}
}

// enqueue needs the mutex. It ignores nil.
func (d *dispatcher) enqueue(p *parcel) {
	if p != nil {
		d.outbox.queued = append(d.outbox.queued, p)
		d.streams.onResult(p.jobResult)
	}
}

// postRenewal returns nil if the job has a result, which a renewal must not follow.
func (d *dispatcher) postRenewal(job *Job) (p *parcel) {
	d.locked(func() {
		if hasResult, _, _ := job.state(); !hasResult {
			p = d.pack(jobResult{job: job, action: actionRenew})
			d.enqueue(p)
		}
	})
	return p
}

func (d *dispatcher) abort(failure error) {
	d.locked(func() { d.failure = cmp.Or(d.failure, failure) })
	d.stop()
}

// locked changes the state, and then starts the work that has become due.
func (d *dispatcher) locked(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	d.changed.Broadcast()
	d.sendResults()
}

// wake announces the end of a context.
func (d *dispatcher) wake() { d.locked(func() {}) }

// waitFor needs the mutex.
func (d *dispatcher) waitFor(holds func() bool) {
	for !holds() {
		d.changed.Wait()
	}
}
