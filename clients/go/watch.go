// Watches: server-sent events, continued from node to node without a gap or a repetition.

package quorate

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// silenceMax is the longest silence of a working connection. A node sends something every 5 s.
	silenceMax           = 15 * time.Second
	positionNow Position = "now"
)

// WatchOptions selects one key or a prefix. The zero value selects all keys.
type WatchOptions struct {
	Key, Prefix string
	// After is the position of a page, or of an earlier change. The default is the present.
	After Position
	// Patience is the time for which the watch looks for a working node. The default is 60 s.
	Patience time.Duration
}

// Event is the change of one key. A deleted key has no value.
type Event struct {
	Item
	Deleted bool
}

// Change has the events of one revision in one shard. Different shards have no order among each other.
type Change struct {
	Events   []Event
	Revision int64
	// Position continues the watch in another process.
	Position Position
}

// Watch has a connection only during a loop over its changes, so it needs no closing.
type Watch struct {
	keyspace   *Keyspace
	options    WatchOptions
	isDegraded atomic.Bool
	disconnect atomic.Pointer[context.CancelFunc]
}

// Watch returns a watch that has every change after this call, or after a position.
func (k *Keyspace) Watch(ctx context.Context, options WatchOptions) (*Watch, error) {
	if err := checkTime("Patience", options.Patience); err != nil {
		return nil, err
	}
	options.After = cmp.Or(options.After, positionNow)
	w := &Watch{keyspace: k, options: options}
	if options.After == positionNow {
		ctx, cancel := withDefaultTimeout(ctx, k.client.timeout)
		defer cancel()
		// The first event fixes the position, so that the writes before the first loop are not missed.
		if err := w.follow(ctx, k.client.timeout, func(Change) bool { return false }); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// Position returns the position up to which all changes were delivered.
func (w *Watch) Position() Position { return w.options.After }

// IsDegraded returns whether the watch waits at a node without a majority. Any goroutine may call it.
func (w *Watch) IsDegraded() bool { return w.isDegraded.Load() }

// Changes yields each change once, also when nodes fail. A later loop continues after the last change. The last element
// is an error: the end of the context, or [ErrCompacted] if the history after the position was removed.
func (w *Watch) Changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		accept := func(change Change) bool { return len(change.Events) == 0 || yield(change, nil) }
		if err := w.follow(ctx, cmp.Or(w.options.Patience, patience), accept); err != nil {
			yield(Change{}, err)
		}
	}
}

// leaveNode treats the present node as failed.
func (w *Watch) leaveNode() {
	if disconnect := w.disconnect.Load(); disconnect != nil {
		(*disconnect)()
	}
}

// follow passes on all events, also those that only advance the position. It returns nil once accept returns false.
func (w *Watch) follow(ctx context.Context, patience time.Duration, accept func(Change) bool) error {
	ctx, stop := during(ctx, w.keyspace.client.lifetime)
	defer stop()
	nodes, credentials, tried := w.keyspace.client.nodes, w.keyspace.client.credentials, failures{}
	// refusal explains why a watch could not start in time.
	var refusal *Error
	// The watch leaves each degraded node once, since another node may have a majority.
	left := map[*node]bool{}
	failures, workedAt := 0, time.Now()
	for ctx.Err() == nil {
		node, login, hasWorked, isDone := nodes.pick(tried), credentials.current(false), false, false
		err := w.receive(ctx, node, login, func(kind string, change Change) bool {
			w.options.After = change.Position
			if kind != "progress" {
				w.isDegraded.Store(kind == "degraded")
			}
			if kind == "changes" || kind == "restored" {
				clear(left)
				clear(tried)
			}
			hasWorked, isDone = true, !accept(change)
			return !isDone && (kind != "degraded" || left[node] || nodes.count() == 1)
		})
		if hasWorked {
			failures, workedAt = 0, time.Now()
		}
		failures++
		if isSilent := err != nil && !hasWorked && err.Status == 0; err != nil && IsTemporary(err) && (isSilent || ctx.Err() == nil) {
			nodes.avoid(node, isSilent, tried)
		}
		switch {
		case isDone:
			return nil
		case ctx.Err() != nil:
			continue
		case err == nil:
			left[node] = true
			nodes.avoid(node, false, tried)
		case credentials.isOutdated(login, err):
			continue
		case !IsTemporary(err) || failures >= nodes.count() && time.Since(workedAt) >= patience:
			err.Applied = NotApplied
			return err
		case w.options.After == positionNow:
			refusal, err.Applied = err, NotApplied
		}
		sleep(ctx, backoff(failures))
	}
	return contextError(ctx).timeoutExplainedBy(refusal)
}

// receive passes on the complete events of one connection. It returns nil once accept returns false.
func (w *Watch) receive(ctx context.Context, node *node, login login, accept func(kind string, change Change) bool) *Error {
	r := w.keyspace.request(read, "GET", "watch").param("after", w.options.After)
	r.login = login
	if r.optional("key", w.options.Key).optional("prefix", w.options.Prefix); r.err != nil {
		return asError(r.err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.disconnect.Store(&cancel)
	silence := time.AfterFunc(2*firstAttempt, cancel)
	defer silence.Stop()
	response, failure := r.open(ctx, node)
	if failure != nil {
		return failure
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body)
		return decodeProblem(response, body)
	}
	lines, fields := bufio.NewReader(timedReader{response.Body, silence}), map[string]string{}
	for {
		line, err := lines.ReadString('\n')
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return r.connectionError(ctx, node, err)
		}
		if name, value, ok := strings.Cut(line, ":"); ok {
			fields[name] = strings.TrimSpace(value)
			continue
		}
		change := Change{Position: cmp.Or(Position(fields["id"]), w.options.After)}
		switch fields["event"] {
		case "":
			continue
		case "error":
			return decodeProblem(response, []byte(fields["data"]))
		case "changes":
			if err := change.decode(fields["data"]); err != nil {
				return undecodable(err, NotApplied)
			}
		}
		if !accept(fields["event"], change) {
			return nil
		}
		clear(fields)
	}
}

func (c *Change) decode(data string) error {
	type wireEvent struct {
		wireItem
		Type string
	}
	var wire struct {
		Revision int64
		Events   []wireEvent
	}
	err := json.Unmarshal([]byte(data), &wire)
	c.Revision = wire.Revision
	c.Events = convert(wire.Events, func(e wireEvent) Event { return Event{e.decode(), e.Type == "delete"} })
	return err
}

// timedReader runs a timer only during reads. The time that the program spends on an event is no silence of the node.
type timedReader struct {
	body    io.Reader
	silence *time.Timer
}

func (r timedReader) Read(buffer []byte) (int, error) {
	r.silence.Reset(silenceMax)
	defer r.silence.Stop()
	return r.body.Read(buffer)
}
