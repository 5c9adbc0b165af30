// A local copy of a prefix, which a list and a watch keep current.

package quorate

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	probesMax   = 64
	reloadPause = time.Second
)

// MirrorOptions selects the keys of a mirror.
type MirrorOptions struct {
	Prefix string
	// Refresh is the time between the strong reads that bound the staleness. The default is 1 s.
	Refresh time.Duration
}

// Mirror has keys in memory. Reads never fail: during an outage the mirror keeps its keys, and its staleness grows.
type Mirror struct {
	keyspace *Keyspace
	prefix   string
	lifetime context.Context
	end      context.CancelCauseFunc

	mu                 sync.RWMutex
	items              map[string]Item
	watch              *Watch
	position           Position
	movedAt, currentAt time.Time
	// probes has the positions that the copy has not reached, oldest first.
	probes []probe
	// confirmed is closed and replaced whenever currentAt rises.
	confirmed chan struct{}
	err       error
}

// probe is the result of a strong read: a copy at this position has every write that was acknowledged before sentAt.
type probe struct {
	sentAt   time.Time
	position Position
}

// Mirror loads keys, and keeps them current until [Mirror.Close]. The context covers only the first load, which begins
// again after temporary errors for 60 s.
func (k *Keyspace) Mirror(ctx context.Context, options MirrorOptions) (*Mirror, error) {
	if err := checkTime("Refresh", options.Refresh); err != nil {
		return nil, err
	}
	m := &Mirror{keyspace: k, prefix: options.Prefix, confirmed: make(chan struct{})}
	began := time.Now()
	watch, err := m.load(ctx)
	for loads := 1; IsTemporary(err) && time.Since(began) < patience; loads++ {
		if sleep(ctx, backoff(loads)) {
			watch, err = m.load(ctx)
			continue
		}
		return nil, contextError(ctx).timeoutExplainedBy(asError(err))
	}
	if err != nil {
		return nil, err
	}
	m.lifetime, m.end = context.WithCancelCause(k.client.lifetime)
	go m.follow(watch)
	go m.refresh(cmp.Or(options.Refresh, time.Second))
	return m, nil
}

// Get returns a copy of the item with this whole key, including the prefix.
func (m *Mirror) Get(key string) (Item, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	item, ok := m.items[key]
	return item.clone(), ok
}

// Items returns a copy of all items, in the order of their keys.
func (m *Mirror) Items() []Item {
	m.mu.RLock()
	items := slices.Collect(maps.Values(m.items))
	m.mu.RUnlock()
	slices.SortFunc(items, func(a, b Item) int { return strings.Compare(a.Key, b.Key) })
	return convert(items, Item.clone)
}

func (i Item) clone() Item {
	i.Value = bytes.Clone(i.Value)
	return i
}

// Position returns the position of the present keys.
func (m *Mirror) Position() Position {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.position
}

// Staleness returns a bound: the mirror has every write that was acknowledged longer ago.
func (m *Mirror) Staleness() time.Duration {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return time.Since(m.currentAt)
}

// Err returns the last failure since the mirror was known to be current.
func (m *Mirror) Err() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.err
}

// Sync waits until the mirror has every write that was acknowledged before this call. At its deadline, it returns
// [Mirror.Err] if there is such an error.
func (m *Mirror) Sync(ctx context.Context) error {
	calledAt := time.Now()
	ctx, cancel := withDefaultTimeout(ctx, m.keyspace.client.timeout)
	defer cancel()
	ctx, stop := during(ctx, m.lifetime)
	defer stop()
	m.probe(ctx)
	for {
		m.mu.RLock()
		currentAt, confirmed := m.currentAt, m.confirmed
		m.mu.RUnlock()
		if !currentAt.Before(calledAt) {
			return nil
		}
		select {
		case <-confirmed:
		case <-ctx.Done():
			return contextError(ctx).timeoutExplainedBy(asError(m.Err()))
		}
	}
}

// Close stops the updates.
func (m *Mirror) Close() {
	m.end(notApplied(ErrCancelled, "the mirror is closed", "create a new mirror"))
}

// load replaces all keys, and returns the watch that continues them.
func (m *Mirror) load(ctx context.Context) (*Watch, error) {
	loaded, items := probe{sentAt: time.Now()}, map[string]Item{}
	for page, err := range m.keyspace.Pages(ctx, ListOptions{Prefix: m.prefix, Read: Strong}) {
		if err := cmp.Or(err, requirePosition(page)); err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			items[item.Key] = item
		}
		loaded.position = page.Position
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.items, m.probes = items, append(m.probes, loaded)
	m.watch = &Watch{keyspace: m.keyspace, options: WatchOptions{Prefix: m.prefix, After: loaded.position}}
	m.advance(loaded.position)
	return m.watch, nil
}

func (m *Mirror) follow(watch *Watch) {
	for err := error(nil); ; watch, err = m.load(m.lifetime) {
		if err == nil {
			err = watch.follow(m.lifetime, patience, m.apply)
		}
		m.mu.Lock()
		m.err = err
		m.mu.Unlock()
		if !sleep(m.lifetime, reloadPause) {
			return
		}
	}
}

func (m *Mirror) apply(change Change) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, event := range change.Events {
		if event.Deleted {
			delete(m.items, event.Key)
		} else {
			m.items[event.Key] = event.Item
		}
	}
	m.advance(change.Position)
	return true
}

// refresh bounds the staleness by strong reads. A silent watch proves nothing, since its node may be cut off.
func (m *Mirror) refresh(interval time.Duration) {
	for sleep(m.lifetime, interval) {
		m.mu.Lock()
		if len(m.probes) > 0 && min(time.Since(m.probes[0].sentAt), time.Since(m.movedAt)) > firstAttempt {
			m.movedAt = time.Now()
			m.watch.leaveNode()
		}
		m.mu.Unlock()
		m.probe(m.lifetime)
	}
}

func (m *Mirror) probe(ctx context.Context) {
	sentAt := time.Now()
	page, err := m.keyspace.List(ctx, ListOptions{Prefix: m.prefix, Read: Strong, Limit: 1, KeysOnly: true, NoSnapshot: true})
	m.mu.Lock()
	defer m.mu.Unlock()
	if err = cmp.Or(err, requirePosition(page)); err == nil {
		m.probes = append(m.probes[:min(len(m.probes), probesMax-1)], probe{sentAt, page.Position})
		m.advance(m.position)
	} else if ctx.Err() == nil {
		m.err = err
	}
}

// advance needs the mutex.
func (m *Mirror) advance(position Position) {
	if position != m.position {
		m.position, m.movedAt = position, time.Now()
	}
	for _, p := range m.probes {
		if p.sentAt.After(m.currentAt) && position.hasReached(p.position) {
			close(m.confirmed)
			m.currentAt, m.err, m.confirmed = p.sentAt, nil, make(chan struct{})
		}
	}
	m.probes = slices.DeleteFunc(m.probes, func(p probe) bool { return !p.sentAt.After(m.currentAt) })
}

func (p Position) hasReached(goal Position) bool {
	atLeast := func(a, b string) bool { return len(a) > len(b) || len(a) == len(b) && a >= b }
	return slices.EqualFunc(strings.Split(string(p), ","), strings.Split(string(goal), ","), atLeast)
}

func requirePosition(page Page) error {
	if page.Position == "" || page.Receipt.Delivered != linearizable {
		return invalid("the list is not strong, or has no position", "use a Raft keyspace, and finalize any upgrade")
	}
	return nil
}
