// Flow control against a real node.

package quorate_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"quorate.example/quorate"
	"quorate.example/quorate/quoratetest"
)

const binaryKey = "\xff/ &"

// withKeys returns a keyspace with a job for each key in the stream "s".
func withKeys(t *testing.T, keys ...string) (*quorate.Keyspace, quorate.Group) {
	k := server.Keyspace(t, nil)
	must(k.Stream("s").Create(ctx, quorate.Contract{"groups": "g"}))
	var records []quorate.NewRecord
	for _, key := range keys {
		records = append(records, quorate.NewRecord{Key: []byte(key), Value: []byte("job")})
	}
	must(k.Stream("s").Append(ctx, records))
	return k, k.Group("g")
}

// takenKeys takes the jobs that may start, and returns their keys.
func takenKeys(g quorate.Group, limit int) (keys []string) {
	for _, job := range must(g.Take(ctx, quorate.TakeOptions{Streams: []string{"s"}, Limit: limit, Lease: long})).Jobs {
		keys = append(keys, string(job.Key))
	}
	slices.Sort(keys)
	return keys
}

// listedKeys returns each key with its reason and its waiting jobs.
func listedKeys(g quorate.Group, options quorate.JobKeyListOptions) (lines []string) {
	options.Stream = "s"
	for _, key := range must(g.Keys(ctx, options)).Keys {
		lines = append(lines, fmt.Sprintf("%s %s %d", key.Key, key.Reason, key.Waiting))
	}
	return lines
}

func TestBacklogOfOneKeyDoesNotDelayAnotherKey(t *testing.T) {
	_, g := withKeys(t, append(slices.Repeat([]string{"noisy"}, 100), "quiet")...)
	equal(t, takenKeys(g, 2), []string{"noisy", "quiet"})
}

func TestRunUntilIdleWaitsForRates(t *testing.T) {
	rate := quorate.JobRate{Jobs: 1, Per: time.Second}
	for _, change := range []quorate.FlowChange{{Rate: rate}, {KeyRate: rate}} {
		_, g := withKeys(t, "a", "a", "a")
		must(g.Limit(ctx, "s", change))
		equal(t, len(server.RunUntilIdle(t, quoratetest.Work{Worker: g.Worker("s"), Handler: succeed})), 0)
		equal(t, must(g.Queues(ctx)).Queues[0].Waiting, 0)
	}
}

func TestChangeOfFlowKeepsTheOtherSettings(t *testing.T) {
	_, g := withKeys(t, "a")
	rate := quorate.JobRate{Jobs: 30, Per: time.Minute}
	must(g.Limit(ctx, "s", quorate.FlowChange{Concurrency: 7, Rate: rate, KeyConcurrency: 2}))
	must(g.Limit(ctx, "s", quorate.FlowChange{KeyBreaker: 3, Unset: []quorate.FlowLimit{quorate.LimitKeyConcurrency}}))
	must(g.LimitKey(ctx, "s", binaryKey, quorate.FlowChange{KeyRate: rate, KeyOrder: new(true)}))
	flow := must(g.Flow(ctx, "s"))
	equal(t, flow.FlowSettings, quorate.FlowSettings{Fair: true, Concurrency: 7, Rate: rate, KeyBreaker: 3})
	equal(t, flow.Overrides, map[string]quorate.KeyLimits{binaryKey: {KeyRate: rate, KeyOrder: new(true)}})
	counted := must(g.Queues(ctx)).Queues[0].Flow
	equal(t, counted.FlowSettings, flow.FlowSettings)
	equal(t, counted.Overrides, 1)

	fraction := quorate.JobRate{Jobs: 1, Per: 1500 * time.Millisecond}
	for _, wrong := range []quorate.FlowChange{{}, {KeyConcurrency: -1}, {Rate: fraction}} {
		is(t, errorOf(g.Limit(ctx, "s", wrong)), quorate.ErrInvalidArgument)
	}
}

func TestOperatorSeesWhyKeysWaitAndMendsThem(t *testing.T) {
	_, g := withKeys(t, "a", "a", "a", binaryKey)
	must(g.Limit(ctx, "s", quorate.FlowChange{KeyConcurrency: 1}))
	must(g.PauseKey(ctx, "s", binaryKey))
	equal(t, takenKeys(g, 10), []string{"a"})
	all := []string{"a concurrency 2", binaryKey + " pause 1"}
	equal(t, listedKeys(g, quorate.JobKeyListOptions{}), all)
	equal(t, listedKeys(g, quorate.JobKeyListOptions{Reason: quorate.WaitPause}), all[1:])
	equal(t, listedKeys(g, quorate.JobKeyListOptions{Key: []byte(binaryKey)}), all[1:])
	first := must(g.Keys(ctx, quorate.JobKeyListOptions{Stream: "s", Limit: 1}))
	equal(t, first.Keys[0].OldestOffset, new(int64(1)))
	equal(t, first.Keys[0].Limits.KeyConcurrency, 1)
	equal(t, listedKeys(g, quorate.JobKeyListOptions{After: first.Next}), all[1:])

	equal(t, must(g.CancelKey(ctx, "s", "a")).Cancelled, 2)
	must(g.Pause(ctx, "s"))
	must(g.ResumeKey(ctx, "s", binaryKey))
	equal(t, takenKeys(g, 10), nil)
	equal(t, must(g.Queues(ctx)).Queues[0].Flow.Blocked, quorate.WaitPause)
	must(g.Resume(ctx, "s"))
	equal(t, takenKeys(g, 10), []string{binaryKey})
}

func TestHandlerSnoozesItsKey(t *testing.T) {
	k, g := withKeys(t, "busy", "busy", "other")
	must(g.Limit(ctx, "s", quorate.FlowChange{KeyConcurrency: 1}))
	must(0, runJobs(g.Worker("s"), 2, quorate.WorkerOptions{}, func(ctx context.Context, job *quorate.Job) error {
		if string(job.Key) == "busy" {
			return job.SnoozeKey(ctx, long)
		}
		return job.Snooze(ctx, long)
	}))
	equal(t, listedKeys(g, quorate.JobKeyListOptions{}), []string{"busy snooze 1", "other backoff 0"})
	server.SkipWaits(t, k)
	equal(t, takenKeys(g, 10), []string{"busy", "other"})
}
