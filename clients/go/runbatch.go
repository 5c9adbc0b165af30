// The requests of a function's worker. All its runs share them, and no operation waits for a timer.

package quorate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// runsMax is the server's limit on the operations of a request, and on the runs of a page.
	runsMax = 1000
	// batchesMax lets a second request hide the round trip of the first. Further requests would only be smaller.
	batchesMax = 2
	// batchBytesMax limits a request with several operations. A larger operation goes alone.
	batchBytesMax = 2 << 20
)

type runOutcome struct {
	Verdict  string
	Problem  *Error
	DelayMs  int64 `json:"delay_ms"`
	Stopping bool
	Run      struct {
		Input             string
		Version           int
		IdempotencyPrefix string `json:"idempotency_prefix"`
	}
	Steps []wireStep
	Next  string
}

type runBatcher struct {
	function Function
	// createdAt is the origin of the ticks, which all runs share so that they also share a request.
	createdAt time.Time

	mu       sync.Mutex
	queued   []*runParcel
	requests int
}

type runParcel struct {
	ctx     context.Context
	text    json.RawMessage
	isAlone bool
	done    chan struct{}
	outcome runOutcome
	err     *Error
}

// send repeats an operation until it has an outcome, whose Problem is then a refusal without an effect. An error means
// that the worker cannot continue the run, which is no fault of the run.
func (b *runBatcher) send(ctx context.Context, operation object) (runOutcome, error) {
	encoded := b.function.request(idempotent, "POST").json(operation)
	if encoded.err != nil {
		return runOutcome{Problem: asError(encoded.err)}, nil
	}
	for failures, isAlone := 0, false; ctx.Err() == nil; failures++ {
		p := &runParcel{ctx: ctx, text: encoded.body, isAlone: isAlone, done: make(chan struct{})}
		b.enqueue(p)
		select {
		case <-p.done:
		case <-ctx.Done():
			return runOutcome{}, context.Cause(ctx)
		}
		switch problem := p.outcome.Problem; {
		case p.err == nil && (problem == nil || !isOutage(problem) && problem.Applied == NotApplied):
			return p.outcome, nil
		case p.err == nil || isOutage(p.err):
		case p.err.Code != ErrInvalidArgument:
			return runOutcome{}, p.err
		case isAlone:
			return runOutcome{Problem: p.err}, nil
		default:
			// The mistake of one run must not fail the other runs of its request.
			isAlone = true
		}
		sleep(ctx, backoff(failures+1))
	}
	return runOutcome{}, context.Cause(ctx)
}

func (b *runBatcher) enqueue(p *runParcel) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.queued = append(b.queued, p); b.requests < batchesMax {
		b.requests++
		go b.drain()
	}
}

func (b *runBatcher) drain() {
	for batch := b.next(); batch != nil; batch = b.next() {
		var wire struct{ Outcomes []runOutcome }
		texts := convert(batch, func(p *runParcel) json.RawMessage { return p.text })
		// A request serves several runs, so only the client's timeout ends it.
		r := b.function.request(idempotent, "POST", "work").exempt().json(object{"operations": texts})
		_, err := r.send(context.Background(), &wire)
		if err == nil && len(wire.Outcomes) != len(batch) {
			err = undecodable(fmt.Errorf("%d outcomes for %d operations", len(wire.Outcomes), len(batch)), Unknown)
		}
		for i, p := range batch {
			if p.err = asError(err); err == nil {
				p.outcome = wire.Outcomes[i]
			}
			close(p.done)
		}
	}
}

// next returns the operations of the next request. Nil ends the caller's requests.
func (b *runBatcher) next() []*runParcel {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queued = slices.DeleteFunc(b.queued, func(p *runParcel) bool { return p.ctx.Err() != nil })
	if len(b.queued) == 0 {
		b.requests--
		return nil
	}
	count, size := 1, len(b.queued[0].text)
	for ; count < min(len(b.queued), runsMax) && !b.queued[0].isAlone && !b.queued[count].isAlone; count++ {
		if size += len(b.queued[count].text); size > batchBytesMax {
			break
		}
	}
	batch := slices.Clone(b.queued[:count])
	b.queued = slices.Delete(b.queued, 0, count)
	return batch
}
