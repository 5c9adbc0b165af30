// Conflicting transaction functions of one client take turns. That saves commits that would fail; the compares alone
// ensure the isolation.

package quorate

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// turnMax is the longest time for which a turn blocks others, since a function may be slow, or wait for another.
	turnMax             = 2 * time.Second
	functionRequestsMax = 32
	contendedMax        = 2
)

// footprint has the keys that a run has read, in order, and the keys that it has written.
type footprint struct {
	reads, writes []string
	ranges        []Range
}

func (f footprint) changes(other footprint) bool {
	return slices.ContainsFunc(f.writes, func(key string) bool {
		_, isRead := slices.BinarySearch(other.reads, key)
		return isRead || slices.ContainsFunc(other.ranges, func(r Range) bool { return r.contains(key) })
	})
}

type turn struct {
	footprint
	number int
	// blocked has the waiters to check when this turn ends.
	blocked []*turn
	// place is set while the turn waits.
	place   *list.Element
	granted chan struct{}
	lapse   *time.Timer
}

func (t *turn) conflicts(other *turn) bool {
	return t != other && (t.changes(other.footprint) || other.changes(t.footprint))
}

type turnSet = map[*turn]bool

// turnIndex has the turns for each key.
type turnIndex map[string]turnSet

func (x turnIndex) enter(keys []string, t *turn) {
	for _, key := range keys {
		if x[key] == nil {
			x[key] = turnSet{}
		}
		x[key][t] = true
	}
}

func (x turnIndex) leave(keys []string, t *turn) {
	for _, key := range keys {
		if delete(x[key], t); len(x[key]) == 0 {
			delete(x, key)
		}
	}
}

func (x turnIndex) any(keys []string) *turn {
	for _, key := range keys {
		for t := range x[key] {
			return t
		}
	}
	return nil
}

// turns belongs to one keyspace. A turn is free if it conflicts with no holder, nor with the oldest waiter.
type turns struct {
	// Every request of a function needs a slot of requests.
	requests, newcomers, contended slots

	mu               sync.Mutex
	holders, listers turnSet
	readers, writers turnIndex
	waitingWriters   turnIndex
	waiters          list.List
	count            int
}

func newTurns() *turns {
	return &turns{
		requests: make(slots, functionRequestsMax), newcomers: make(slots, functionRequestsMax),
		contended: make(slots, contendedMax), waitingWriters: turnIndex{},
		holders: turnSet{}, listers: turnSet{}, readers: turnIndex{}, writers: turnIndex{},
	}
}

// admitNewcomer takes a further slot for a call's first request, so that a crowd of new calls cannot delay the calls
// that have begun. Few such requests read a key that a waiter writes, since their runs will probably be repeated.
func (s *turns) admitNewcomer(ctx context.Context, r *request, until time.Time) (slots, error) {
	if err := s.newcomers.acquire(ctx, until); err != nil {
		return nil, err
	}
	s.mu.Lock()
	isContended := r.kind == read && s.waitingWriters[r.routingKey] != nil
	s.mu.Unlock()
	if !isContended {
		return s.newcomers, nil
	}
	s.newcomers.release()
	return s.contended, s.contended.acquire(ctx, until)
}

// tryTake returns nil unless the turn is free.
func (s *turns) tryTake(f footprint) *turn {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &turn{footprint: f, granted: make(chan struct{})}
	if s.blocker(t) != nil {
		return nil
	}
	s.grant(t)
	return t
}

// take waits for a turn, and returns nil if the context ends first.
func (s *turns) take(ctx context.Context, f footprint) *turn {
	s.mu.Lock()
	s.count++
	t := &turn{footprint: f, number: s.count, granted: make(chan struct{})}
	t.place = s.waiters.PushBack(t)
	s.waitingWriters.enter(t.writes, t)
	s.admit(t)
	s.mu.Unlock()
	select {
	case <-t.granted:
		return t
	case <-ctx.Done():
		s.end(t)
		return nil
	}
}

func (s *turns) update(t *turn, f footprint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holders[t] {
		s.leave(t)
		t.footprint = f
		s.enter(t)
	}
}

func (s *turns) end(t *turn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.lapse != nil {
		t.lapse.Stop()
	}
	s.leave(t)
	slices.SortFunc(t.blocked, func(a, b *turn) int { return a.number - b.number })
	for _, waiter := range t.blocked {
		if waiter.place != nil {
			s.admit(waiter)
		}
	}
	t.blocked = nil
}

// admit, like all methods below, needs the mutex.
func (s *turns) admit(waiter *turn) {
	if blocker := s.blocker(waiter); blocker != nil {
		blocker.blocked = append(blocker.blocked, waiter)
	} else {
		s.grant(waiter)
	}
}

func (s *turns) blocker(t *turn) *turn {
	if holder := cmp.Or(s.writers.any(t.reads), s.readers.any(t.writes)); holder != nil {
		return holder
	}
	others := s.listers
	if len(t.ranges) > 0 {
		others = s.holders
	}
	for other := range others {
		if t.conflicts(other) {
			return other
		}
	}
	if oldest := s.waiters.Front(); oldest != nil && t.conflicts(oldest.Value.(*turn)) {
		return oldest.Value.(*turn)
	}
	return nil
}

func (s *turns) grant(t *turn) {
	s.leave(t)
	s.enter(t)
	t.lapse = time.AfterFunc(turnMax, func() { s.end(t) })
	close(t.granted)
}

func (s *turns) enter(t *turn) {
	s.holders[t] = true
	if len(t.ranges) > 0 {
		s.listers[t] = true
	}
	s.readers.enter(t.reads, t)
	s.writers.enter(t.writes, t)
}

func (s *turns) leave(t *turn) {
	if t.place != nil {
		s.waiters.Remove(t.place)
		s.waitingWriters.leave(t.writes, t)
		t.place = nil
	}
	delete(s.holders, t)
	delete(s.listers, t)
	s.readers.leave(t.reads, t)
	s.writers.leave(t.writes, t)
}
