// Flow control: the limits and pauses of a queue and of its keys, and the list of those keys.

package quorate

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// JobRate is a number of job starts in a period of whole seconds. Retries count as starts.
type JobRate struct {
	Jobs int
	Per  time.Duration
}

// WaitReason is the reason why a key starts no job.
type WaitReason string

// The reasons, in the order in which they are tested. With WaitWorker, a key is ready, and waits for its turn.
const (
	WaitNoJob       WaitReason = "no_job"
	WaitPause       WaitReason = "pause"
	WaitSnooze      WaitReason = "snooze"
	WaitBreaker     WaitReason = "breaker"
	WaitOrder       WaitReason = "order"
	WaitConcurrency WaitReason = "concurrency"
	WaitBackoff     WaitReason = "backoff"
	WaitOpenJobs    WaitReason = "open_jobs"
	WaitRate        WaitReason = "rate"
	WaitWorker      WaitReason = "worker"
)

// FlowLimit is the name of a limit.
type FlowLimit string

// The limits that a [FlowChange] can remove.
const (
	LimitConcurrency    FlowLimit = "concurrency"
	LimitRate           FlowLimit = "rate"
	LimitKeyConcurrency FlowLimit = "key_concurrency"
	LimitKeyRate        FlowLimit = "key_rate"
	LimitKeyOrder       FlowLimit = "key_order"
	LimitKeyBreaker     FlowLimit = "key_breaker"
)

// FlowChange is a change of flow control. A setting keeps its value if its field is zero or nil.
type FlowChange struct {
	// Fair lets the keys share the workers, which is the default.
	Fair *bool
	// Concurrency and Rate limit the running jobs and the starts of the whole queue.
	Concurrency int
	Rate        JobRate
	// KeyConcurrency and KeyRate limit those of each key.
	KeyConcurrency int
	KeyRate        JobRate
	// KeyOrder runs a key's jobs one at a time, by offset.
	KeyOrder *bool
	// KeyBreaker is the number of failures in a row that open a key's circuit breaker.
	KeyBreaker int
	// Unset has the limits to remove. A key then inherits them from the queue.
	Unset []FlowLimit
}

// KeyLimits has the settings of one key. A limit is zero or nil if it is not set.
type KeyLimits struct {
	Paused         bool
	KeyConcurrency int
	KeyRate        JobRate
	KeyOrder       *bool
	KeyBreaker     int
}

// FlowSettings has the settings of a queue. A limit is zero if it is not set.
type FlowSettings struct {
	Fair, Paused, KeyOrder                  bool
	Concurrency, KeyConcurrency, KeyBreaker int
	Rate, KeyRate                           JobRate
}

// Flow has the settings of a queue, and those of its keys.
type Flow struct {
	FlowSettings
	// Overrides has the keys with their own limits or a pause. They inherit the limits that are not set.
	Overrides map[string]KeyLimits
	Receipt   Receipt
}

// QueueFlow has the settings of a queue, and the reasons why its jobs wait.
type QueueFlow struct {
	FlowSettings
	// Overrides counts the keys with their own limits or a pause.
	Overrides int64
	// Blocked is the setting of the whole queue that stops all keys at present, or else empty.
	Blocked WaitReason
	// Keys counts the keys for each reason.
	Keys map[WaitReason]int64
	// Unlabelled counts the jobs whose keys the queue has yet to read.
	Unlabelled int64
	// LabelsFull means that a partition reads no further keys until some of its jobs are finished.
	LabelsFull bool
}

type wireRate struct {
	Jobs int   `json:"jobs"`
	PerS int64 `json:"per_s"`
}

func (w wireRate) decode() JobRate { return JobRate{w.Jobs, time.Duration(w.PerS) * time.Second} }

// wireSettings is the form of the settings of a queue, and of a key.
type wireSettings struct {
	Fair, Paused   bool
	Concurrency    int
	Rate           wireRate
	KeyConcurrency int      `json:"key_concurrency"`
	KeyRate        wireRate `json:"key_rate"`
	KeyOrder       *bool    `json:"key_order"`
	KeyBreaker     int      `json:"key_breaker"`
}

func (w wireSettings) ofKey() KeyLimits {
	return KeyLimits{w.Paused, w.KeyConcurrency, w.KeyRate.decode(), w.KeyOrder, w.KeyBreaker}
}

func (w wireSettings) ofQueue() FlowSettings {
	return FlowSettings{
		Fair: w.Fair, Paused: w.Paused, KeyOrder: w.KeyOrder != nil && *w.KeyOrder,
		Concurrency: w.Concurrency, KeyConcurrency: w.KeyConcurrency, KeyBreaker: w.KeyBreaker,
		Rate: w.Rate.decode(), KeyRate: w.KeyRate.decode(),
	}
}

type wireQueueFlow struct {
	wireSettings
	Overrides, Unlabelled int64
	Blocked               WaitReason
	Keys                  map[WaitReason]int64
	LabelsFull            bool `json:"labels_full"`
}

func (w wireQueueFlow) decode() QueueFlow {
	return QueueFlow{w.ofQueue(), w.Overrides, w.Blocked, w.Keys, w.Unlabelled, w.LabelsFull}
}

// Limit changes the settings of the group's queue in a stream, for all workers together. Limits of keys need a stream
// with one partition.
func (g Group) Limit(ctx context.Context, stream string, change FlowChange, options ...WriteOption) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream}, change, options)
}

// LimitKey changes the override of one key, which has only the settings that begin with Key.
func (g Group) LimitKey(
	ctx context.Context, stream, key string, change FlowChange, options ...WriteOption,
) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream, "key_base64": encode(key)}, change, options)
}

// Pause lets no job of the queue start. Running jobs continue.
func (g Group) Pause(ctx context.Context, stream string, options ...WriteOption) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream, "paused": true}, FlowChange{}, options)
}

// Resume ends the pause of the queue. Paused keys stay paused.
func (g Group) Resume(ctx context.Context, stream string, options ...WriteOption) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream, "paused": false}, FlowChange{}, options)
}

// PauseKey lets no job of one key start.
func (g Group) PauseKey(ctx context.Context, stream, key string, options ...WriteOption) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream, "key_base64": encode(key), "paused": true}, FlowChange{}, options)
}

// ResumeKey ends the pause and the snooze of one key, and closes its breaker.
func (g Group) ResumeKey(ctx context.Context, stream, key string, options ...WriteOption) (Receipt, error) {
	return g.setFlow(ctx, object{"stream": stream, "key_base64": encode(key), "paused": false}, FlowChange{}, options)
}

func (g Group) setFlow(ctx context.Context, body object, c FlowChange, options []WriteOption) (Receipt, error) {
	r := g.keyspace.request(write, "PUT", "groups", g.name, "flow")
	setUnlessZero(body, "fair", c.Fair)
	setUnlessZero(body, "concurrency", c.Concurrency)
	setUnlessZero(body, "key_concurrency", c.KeyConcurrency)
	setUnlessZero(body, "key_order", c.KeyOrder)
	setUnlessZero(body, "key_breaker", c.KeyBreaker)
	for name, rate := range map[string]JobRate{"rate": c.Rate, "key_rate": c.KeyRate} {
		if rate.Per%time.Second != 0 {
			r.reject(invalid(fmt.Sprintf("the period of a rate is %v", rate.Per), "pass whole seconds"))
		}
		setUnlessZero(body, name, wireRate{rate.Jobs, int64(rate.Per / time.Second)})
	}
	if len(c.Unset) > 0 {
		body["unset"] = c.Unset
	}
	got, err := with(r.json(body), options).send(ctx, nil)
	return got.receipt, err
}

func setUnlessZero[T comparable](fields object, name string, value T) {
	var zero T
	if value != zero {
		fields[name] = value
	}
}

// Flow returns the settings of the group's queue in a stream, with all overrides.
func (g Group) Flow(ctx context.Context, stream string, level ...Level) (Flow, error) {
	overrides := map[string]KeyLimits{}
	for after := ""; ; {
		var wire struct {
			wireSettings
			Overrides []struct {
				wireSettings
				Key []byte `json:"key_base64"`
			}
			Next string
		}
		r := g.keyspace.request(read, "GET", "groups", g.name, "flow").param("stream", stream).optional("after", after)
		got, err := with(r, level).send(ctx, &wire)
		if err != nil {
			return Flow{}, err
		}
		for _, w := range wire.Overrides {
			overrides[string(w.Key)] = w.ofKey()
		}
		if after = wire.Next; after == "" {
			return Flow{wire.ofQueue(), overrides, got.receipt}, nil
		}
	}
}

// JobKeyListOptions selects a page of keys. Stream is required.
type JobKeyListOptions struct {
	Stream string
	// Reason lists only the keys with this reason. A page may then be empty although more pages follow.
	Reason WaitReason
	// Key lists only this key, unless it is nil.
	Key []byte
	// After is the previous page's Next.
	After string
	// Limit is the number of keys on a page, up to 100. The default is 20.
	Limit int
	Read  Level
}

// JobKey has the jobs of one key in one partition.
type JobKey struct {
	Partition int
	// Key is nil for the jobs without a key. A key above 256 bytes is shortened, and calls accept that form too.
	Key                                     []byte `json:"key_base64"`
	Waiting, Running, Retrying, Dying, Dead int64
	// OldestOffset is the first of the key's next new job, next retry and first dead job. With KeyOrder, that job blocks
	// the others.
	OldestOffset *int64 `json:"oldest_offset"`
	Reason       WaitReason
	// OldestAge is the age of that job. DueIn is the time until the reason ends by itself, if it does.
	OldestAge, DueIn time.Duration
	// Failures counts the failures in a row for the key's breaker.
	Failures int
	// Limits has the settings that apply to the key.
	Limits KeyLimits
}

// JobKeyPage is a page of the keys that a queue knows.
type JobKeyPage struct {
	Keys []JobKey
	// Unlabelled counts the jobs that the list lacks. A queue reads their keys only when a worker asks for jobs.
	Unlabelled int64
	// Next is empty on the last page.
	Next    string
	Receipt Receipt
}

// Keys returns one page of a queue's keys, each with the reason why it waits.
func (g Group) Keys(ctx context.Context, o JobKeyListOptions) (JobKeyPage, error) {
	r := g.keyspace.request(read, "GET", "groups", g.name, "keys").param("stream", o.Stream)
	r.optional("reason", string(o.Reason)).optional("after", o.After).optional("read", string(o.Read))
	if o.Key != nil {
		r.param("key_base64", encode(o.Key))
	}
	type wireKey struct {
		JobKey
		OldestAgeMs int64 `json:"oldest_age_ms"`
		DueInMs     int64 `json:"due_in_ms"`
		Limits      wireSettings
	}
	var wire struct {
		Keys       []wireKey
		Unlabelled int64
		Next       string
	}
	got, err := r.param("limit", cmp.Or(o.Limit, 20)).send(ctx, &wire)
	keys := convert(wire.Keys, func(w wireKey) JobKey {
		w.OldestAge, w.DueIn, w.JobKey.Limits = milliseconds(w.OldestAgeMs), milliseconds(w.DueInMs), w.Limits.ofKey()
		return w.JobKey
	})
	return JobKeyPage{keys, wire.Unlabelled, wire.Next, got.receipt}, err
}

// KeyCancelled is the result of the cancellation of a key's jobs.
type KeyCancelled struct {
	// Cancelled counts the finished jobs, without those of a request whose response was lost.
	Cancelled int64
	Receipt   Receipt
}

// CancelKey finishes all jobs of a key that do not run. A running job may fail and retry, so pause the key first. A large
// backlog needs several requests: after an error, the result counts the jobs of the earlier requests.
func (g Group) CancelKey(ctx context.Context, stream, key string) (KeyCancelled, error) {
	var result KeyCancelled
	body := object{"stream": stream, "key_base64": encode(key)}
	for {
		var wire struct {
			Cancelled int64
			Next      string
		}
		r := g.keyspace.request(idempotent, "POST", "groups", g.name, "keys", "cancel")
		got, err := r.json(body).send(ctx, &wire)
		if e := asError(err); e != nil && result.Cancelled > 0 {
			partial := *e
			partial.Applied = Unknown
			return result, &partial
		}
		if err != nil {
			return result, err
		}
		if result = (KeyCancelled{result.Cancelled + wire.Cancelled, got.receipt}); wire.Next == "" {
			return result, nil
		}
		body["after"] = wire.Next
	}
}
