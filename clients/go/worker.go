// The worker of a shared group, and its settings.

package quorate

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const jobLeaseMax = 30 * time.Minute

// Handler works on a job. A nil error finishes the job, and an error or a panic fails the attempt.
// [ErrPermissionDenied] rejects the job. The job's methods give other results.
//
// The context has the values of the context of [Worker.Run], but outlasts it. Its [context.Cause] matches [ErrFenced]
// after a lost lease, [ErrDeadlineExceeded] at the time limit, and [ErrCancelled] after the grace period of a stop.
type Handler func(ctx context.Context, job *Job) error

// WorkerOptions has the settings of a worker. The zero value has the defaults.
type WorkerOptions struct {
	// Concurrency is the most handlers that run at a time. The default is 1.
	Concurrency int
	// Lease is the time after which a dead worker's jobs are retried. It is renewed at a third. The default is 30 s.
	Lease time.Duration
	// TimeLimit is the time after which a handler's attempt fails. The default is 30 minutes.
	TimeLimit time.Duration
	// Grace is the time that handlers get to return after a stop, or after their time limit. The default is 25 s.
	Grace time.Duration
	// Member is the worker's name in lists of jobs. The default is the host and the process.
	Member string
	// Backoff returns the wait after a failed attempt, which counts from 1. It replaces the contract's backoff, unless
	// it is negative.
	Backoff func(attempt int) time.Duration
	// OnError gets the errors of handlers and of requests, from several goroutines. The job is nil for a request. The
	// default logs with package slog.
	OnError func(err error, job *Job)
	// Signals makes SIGINT, SIGTERM and SIGHUP stop the worker, in place of ending the process. A further signal after a
	// second ends the grace period.
	Signals bool
	// UntilIdle stops the worker once no job is ready and no handler runs.
	UntilIdle bool
}

// Worker runs the jobs of a shared group.
type Worker struct {
	group   Group
	streams []string
	// function is the durable function whose queue the worker creates before its first take.
	function *Function
}

// Worker returns a worker. A later stream gives jobs only if the earlier streams have too few, or have just had a job
// snoozed or released.
func (g Group) Worker(streams ...string) Worker { return Worker{g, slices.Clone(streams), nil} }

// Endpoints returns the addresses with which the worker's client was created.
func (w Worker) Endpoints() []string { return slices.Clone(w.group.keyspace.client.nodes.named) }

// Queues counts the jobs of the worker's streams.
func (w Worker) Queues(ctx context.Context) ([]JobQueue, error) {
	counts, err := w.group.Queues(ctx)
	return slices.DeleteFunc(counts.Queues, func(q JobQueue) bool { return !slices.Contains(w.streams, q.Stream) }), err
}

// Run calls the handler for each job, and outlasts outages. When the context ends, it takes no more jobs, waits for the
// handlers for up to Grace, releases the rest, and returns nil. After a permanent error, such as an unknown stream, a
// missing permission or an ordered group, it stops in the same way and returns the error.
//
// A handler that ignores its context gives up its place Grace after its time limit. Run fails with [ErrCancelled] once
// 16 such handlers are running, or Concurrency of them if that is more.
func (w Worker) Run(ctx context.Context, handler Handler, o WorkerOptions) error {
	o.Concurrency, o.Lease = cmp.Or(o.Concurrency, 1), cmp.Or(o.Lease, jobLease)
	o.TimeLimit, o.Grace = cmp.Or(o.TimeLimit, 30*time.Minute), cmp.Or(o.Grace, 25*time.Second)
	o.OnError = guarded(o.OnError)
	switch err := cmp.Or(checkStreams(w.streams), checkTime("TimeLimit", o.TimeLimit), checkTime("Grace", o.Grace)); {
	case err != nil:
		return err
	case handler == nil:
		return invalid("the handler is nil", "pass a function")
	case o.Concurrency < 0:
		return invalid("Concurrency is negative", "pass a positive number, or 0 for the default")
	case o.Lease < time.Millisecond || o.Lease > jobLeaseMax:
		return invalid(fmt.Sprintf("Lease is %v", o.Lease), "pass 1 ms to 30 minutes, or 0 for the default")
	}
	if w.function != nil {
		if err := w.function.declare(ctx, o.OnError); err != nil {
			return err
		}
	}
	return newDispatcher(ctx, w, handler, o).run()
}

// guarded keeps a panic of the program's function, or its t.Fatal in a test, from ending a goroutine of the worker.
func guarded(onError func(error, *Job)) func(error, *Job) {
	if onError == nil {
		return logJobError
	}
	return func(err error, job *Job) {
		var call sync.WaitGroup
		call.Go(func() {
			defer func() {
				if value := recover(); value != nil {
					logJobError(fmt.Errorf("OnError has panicked with %v at: %w", value, err), job)
				}
			}()
			onError(err, job)
		})
		call.Wait()
	}
}

func logJobError(err error, job *Job) {
	if job == nil {
		slog.Error("quorate: worker", "error", err)
	} else {
		slog.Error("quorate: "+job.Name().String(), "attempt", job.Attempt, "error", err)
	}
}
