// Requests that simultaneous calls share. They must be safe to repeat, and a lone call waits for no timer.

package quorate

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// sharedCallsMax limits the calls of one request. The end of one run lets all the waits of its request ask again.
	sharedCallsMax = 100
	// sharedBytesMax is the size of the largest document that shares a request, which then stays below 2 MiB.
	sharedBytesMax = 16 << 10
	// lingering is the time for which a request collects calls while another is under way. It is about one write's time.
	lingering = time.Millisecond
)

// sharingKey has all that the calls of one request have in common.
type sharingKey struct {
	keyspace Keyspace
	function string
}

type sharing[T any] struct {
	mu       sync.Mutex
	open     map[sharingKey]*sharedRequest[T]
	underWay atomic.Int32
}

type sharedRequest[T any] struct {
	key       sharingKey
	documents []json.RawMessage
	// callers counts the calls that still wait. The last of them cancels the request.
	callers int
	cancel  context.CancelFunc
	// done is closed once response and err are set.
	done     chan struct{}
	response T
	err      error
}

type sender[T any] func(context.Context, []json.RawMessage) (T, error)

// ask returns the response, and the place of the document in its request. A call with its own deadline goes alone,
// since that deadline replaces the client's timeout. abandoned is the outcome of a call that leaves its request.
func (s *sharing[T]) ask(
	ctx context.Context, f Function, document json.RawMessage, abandoned Outcome, send sender[T],
) (T, int, error) {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline && ctx.Err() == nil && len(document) <= sharedBytesMax {
		r, place := s.join(ctx, sharingKey{*f.keyspace, f.name}, document, send)
		select {
		case <-r.done:
		case <-ctx.Done():
			s.leave(r)
			err := contextError(ctx)
			err.Applied = abandoned
			return *new(T), 0, err
		}
		// The mistake of one call must not fail the other calls.
		err := asError(r.err)
		if err == nil || err.Code != ErrInvalidArgument || err.Applied != NotApplied || len(r.documents) == 1 {
			return r.response, place, r.err
		}
	}
	response, err := send(ctx, []json.RawMessage{document})
	return response, 0, err
}

func (s *sharing[T]) join(
	ctx context.Context, key sharingKey, document json.RawMessage, send sender[T],
) (*sharedRequest[T], int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[sharingKey]*sharedRequest[T]{}
	}
	r := s.open[key]
	if r == nil || len(r.documents) == sharedCallsMax {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		r = &sharedRequest[T]{key: key, cancel: cancel, done: make(chan struct{})}
		s.open[key] = r
		go s.run(ctx, r, send)
	}
	r.documents = append(r.documents, document)
	r.callers++
	return r, len(r.documents) - 1
}

func (s *sharing[T]) run(ctx context.Context, r *sharedRequest[T], send sender[T]) {
	defer r.cancel()
	if s.underWay.Add(1) > 1 {
		time.Sleep(lingering)
	}
	s.mu.Lock()
	s.close(r)
	s.mu.Unlock()
	r.response, r.err = send(ctx, r.documents)
	s.underWay.Add(-1)
	close(r.done)
}

func (s *sharing[T]) leave(r *sharedRequest[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.callers--; r.callers == 0 {
		s.close(r)
		r.cancel()
	}
}

// close lets no further call join the request. It needs the mutex.
func (s *sharing[T]) close(r *sharedRequest[T]) {
	if s.open[r.key] == r {
		delete(s.open, r.key)
	}
}
