// Helpers for the tests of jobs.

package quoratetest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate.example/quorate"
)

const (
	// lookEvery is the interval at which SkipWaits checks that a record was appended, and RunUntilIdle a rate.
	lookEvery = 20 * time.Millisecond
	// endlessBackoff outlasts a test on any machine.
	endlessBackoff = 24 * time.Hour
)

// Work is a worker with the arguments of its Run.
type Work struct {
	Worker  quorate.Worker
	Handler quorate.Handler
	Options quorate.WorkerOptions
}

// RunUntilIdle runs each worker until none has a ready job, also if handlers append jobs for each other. It returns the
// errors of the jobs. A failed job waits for [Server.SkipWaits], whatever its backoff. The call waits for the jobs
// that a rate holds back, and fails the test after 30 s of that.
func (s *Server) RunUntilIdle(t testing.TB, works ...Work) (errs []error) {
	t.Helper()
	for _, work := range works {
		if !slices.Equal(work.Worker.Endpoints(), []string{s.Endpoint}) {
			t.Fatal("the worker's client is not for this test server: create the worker from the test's keyspace")
		}
	}
	var mu sync.Mutex
	var hasWorked atomic.Bool
	var heldSince time.Time
	// A rate may free a job just after a round, so the last round follows the check of the rates.
	for isLast := false; ; {
		for _, work := range works {
			options := work.Options
			options.UntilIdle, options.Signals = true, false
			options.Backoff = func(int) time.Duration { return endlessBackoff }
			options.OnError = func(err error, job *quorate.Job) {
				if work.Options.OnError != nil {
					work.Options.OnError(err, job)
				}
				mu.Lock()
				defer mu.Unlock()
				if job != nil {
					errs = append(errs, err)
				}
			}
			check(t, work.Worker.Run(t.Context(), func(ctx context.Context, job *quorate.Job) error {
				hasWorked.Store(true)
				return work.Handler(ctx, job)
			}, options))
		}
		if hasWorked.Swap(false) {
			isLast = false
			continue
		}
		if isLast {
			return errs
		}
		stream := heldByRate(t, works)
		if isLast = stream == ""; isLast {
			continue
		}
		if heldSince = cmp.Or(heldSince, time.Now()); time.Since(heldSince) >= timeout {
			t.Fatalf("a rate still holds back jobs of %s after %v: raise or unset Rate and KeyRate in the test", stream, timeout)
		}
		time.Sleep(lookEvery)
	}
}

// heldByRate returns a stream of the workers in which jobs wait for a rate, or else "".
func heldByRate(t testing.TB, works []Work) string {
	for _, work := range works {
		queues, err := work.Worker.Queues(t.Context())
		check(t, err)
		for _, queue := range queues {
			flow := queue.Flow
			if flow == nil || flow.Blocked != "" && flow.Blocked != quorate.WaitRate {
				continue
			}
			// An empty bucket blocks the queue even if no job is ready. A due retry shows only in its key.
			isReady := flow.Keys[quorate.WaitWorker] > 0 || queue.Waiting > 0 && (flow.Unlabelled > 0 || !flow.Fair)
			if flow.Keys[quorate.WaitRate] > 0 || flow.Blocked == quorate.WaitRate && isReady {
				return queue.Stream
			}
		}
	}
	return ""
}

// SkipWaits makes all delayed records jobs, and ends each backoff, snooze, and sleep or timeout of a run. It returns the
// number of these jobs, which are then ready. Schedules keep their times: RunSchedule appends their records. The call
// also closes the keys' breakers, but their pauses and limits stay.
func (s *Server) SkipWaits(t testing.TB, keyspace *quorate.Keyspace) (count int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	// The given client could be that of a production cluster.
	keyspace = s.Client.Keyspace(keyspace.Name())
	for _, name := range s.streamNames(t, keyspace, "") {
		if function, isQueue := strings.CutPrefix(name, queuePrefix); isQueue {
			count += s.advance(t, keyspace, function, century)
		} else {
			count += skipDelays(ctx, t, keyspace.Stream(name))
		}
	}
	for _, group := range collect(t, keyspace.Groups(ctx)) {
		if group.Shared {
			count += skipBackoffs(ctx, t, keyspace.Group(group.Name))
		}
	}
	return count
}

func (s *Server) streamNames(t testing.TB, keyspace *quorate.Keyspace, query string) (names []string) {
	response, err := http.Get(fmt.Sprintf("%s/v1/keyspaces/%s/streams?%s", s.Endpoint, keyspace.Name(), query))
	check(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("the streams of %s cannot be listed: %s", keyspace.Name(), response.Status)
	}
	var page struct {
		Streams []struct{ Name string }
		Next    string
	}
	check(t, json.NewDecoder(response.Body).Decode(&page))
	for _, stream := range page.Streams {
		names = append(names, stream.Name)
	}
	if page.Next != "" {
		names = append(names, s.streamNames(t, keyspace, "after="+url.QueryEscape(page.Next))...)
	}
	return names
}

func skipDelays(ctx context.Context, t testing.TB, stream quorate.Stream) int {
	records := collect(t, stream.Delayed(ctx, quorate.PagingOptions{}))
	for _, record := range records {
		_, err := stream.MoveDelayed(ctx, record.ID, quorate.Due{})
		check(t, err)
		// The leader appends a named record in a step of its own.
		for ; ; time.Sleep(lookEvery) {
			waiting, err := stream.GetDelayed(ctx, record.ID)
			if check(t, err); waiting == nil {
				break
			}
		}
	}
	return len(records)
}

func skipBackoffs(ctx context.Context, t testing.TB, group quorate.Group) int {
	counts, err := group.Queues(ctx)
	check(t, err)
	var jobs []quorate.ListedJob
	for _, queue := range counts.Queues {
		if flow := queue.Flow; flow != nil && flow.Keys[quorate.WaitSnooze]+flow.Keys[quorate.WaitBreaker] > 0 {
			wakeKeys(ctx, t, group, queue.Stream)
		}
		for options := (quorate.JobListOptions{Stream: queue.Stream, State: quorate.JobRetrying}); ; {
			page, err := group.Jobs(ctx, options)
			check(t, err)
			if jobs, options.After = append(jobs, page.Jobs...), page.Next; page.Next == "" {
				break
			}
		}
	}
	for _, job := range jobs {
		_, err := group.RunJob(ctx, job.Name())
		check(t, err)
	}
	return len(jobs)
}

func wakeKeys(ctx context.Context, t testing.TB, group quorate.Group, stream string) {
	for options := (quorate.JobKeyListOptions{Stream: stream}); ; {
		page, err := group.Keys(ctx, options)
		check(t, err)
		for _, key := range page.Keys {
			if key.Reason == quorate.WaitSnooze || key.Reason == quorate.WaitBreaker {
				_, err := group.ResumeKey(ctx, stream, string(key.Key))
				check(t, err)
			}
		}
		if options.After = page.Next; page.Next == "" {
			return
		}
	}
}

func collect[T any](t testing.TB, all iter.Seq2[T, error]) (values []T) {
	for value, err := range all {
		check(t, err)
		values = append(values, value)
	}
	return values
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
