// Durable functions against a real node.

package quorate_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate.example/quorate"
	"quorate.example/quorate/quoratetest"
)

func workOf[I, O any](f quorate.Function, concurrency int, body func(*quorate.Run, I) (O, error)) quoratetest.Work {
	return quoratetest.Work{Worker: f.Worker(), Handler: f.Handler(body), Options: quorate.WorkerOptions{Concurrency: concurrency}}
}

func failureOf(t *testing.T, f quorate.Function, id string) quorate.RunStatus {
	t.Helper()
	err := errorOf(f.Result[any](ctx, id))
	ended, ok := errors.AsType[*quorate.RunError](err)
	if !ok || ended.Run.State != quorate.RunFailed {
		t.Fatalf("got %v, want the failure of run %s", err, id)
	}
	return ended.Run
}

func TestOrderIsRetriedAndUndone(t *testing.T) {
	k := sharded(t)
	orders := k.Function("order").Version(3)
	var effects []string
	work := workOf(orders, 1, func(run *quorate.Run, item string) (string, error) {
		reserve := func(tx *quorate.Tx) (any, error) { tx.Increment(item, -1); return nil, nil }
		release := func(tx *quorate.Tx, _ quorate.Step) error { tx.Increment(item, 1); return nil }
		if _, err := run.Transaction("reserve", reserve, quorate.UndoInTransaction(release)); err != nil {
			return "", err
		}
		charge := func(_ context.Context, step quorate.Step) (int, error) {
			if effects = append(effects, fmt.Sprint("charge ", step.Attempt)); step.Attempt == 1 {
				return 0, errors.New("no route")
			}
			return 7, run.Progress("paid")
		}
		refund := func(_ context.Context, step quorate.Step) error {
			effects = append(effects, fmt.Sprint("refund ", must(step.Undone[int]())))
			return nil
		}
		payment, err := run.Step("charge", charge, quorate.Backoff(time.Hour), quorate.Undo(refund))
		if err != nil {
			return "", err
		}
		address, err := run.Wait[string]("address", 100*time.Hour)
		return fmt.Sprint(payment, " to ", address, " in version ", run.Version), err
	})
	expectEffects := func(failures int, effect string, count int) {
		t.Helper()
		effects = []string{}
		equal(t, len(server.RunUntilIdle(t, work)), failures)
		equal(t, effects, slices.Repeat([]string{effect}, count))
	}
	start := quorate.OpStart("order", quorate.NewRun{ID: "shipped", Input: "tea"})
	equal(t, []bool{run(k, start)[0].Found(), run(k, start)[0].Found()}, []bool{false, true})
	is(t, k.Transaction(ctx, func(tx *quorate.Tx) error {
		tx.Start(orders, quorate.NewRun{ID: "late", Input: "tea", Key: "ann"})
		return nil
	}), nil)
	unnamed := must(orders.Start(ctx, quorate.NewRun{Input: "tea"}))

	expectEffects(3, "charge 1", 3)
	equal(t, must(orders.Signal(ctx, "shipped", "address", "Oslo")).Changed, true)
	expectEffects(0, "", 0)
	server.AdvanceTime(t, k, 10*time.Hour)
	expectEffects(0, "charge 2", 3)
	equal(t, must(orders.Result[string](ctx, "shipped")), "7 to Oslo in version 3")
	late := must(first(orders.List(ctx, quorate.RunListOptions{Key: "ann"})))
	equal(t, []string{late.ID, late.WaitsFor, string(late.Progress)}, []string{"late", "address", `"paid"`})

	must(orders.Cancel(ctx, unnamed.ID))
	server.SkipWaits(t, k)
	expectEffects(0, "refund 7", 2)
	equal(t, string(must(k.Get(ctx, "tea")).Value), "-1")
	is(t, errorOf(orders.Result[string](ctx, unnamed.ID)), quorate.ErrRunCancelled)
	equal(t, failureOf(t, orders, "late").FailedStep, "address")
	var steps []string
	for _, step := range must(orders.Show(ctx, "late")).Timeline {
		steps = append(steps, step.Name)
	}
	equal(t, steps, []string{"reserve", "charge", "address", "undo:charge", "undo:reserve"})
	equal(t, must(k.Functions(ctx)), []quorate.FunctionInfo{{Name: "order", Completed: 1, Failed: 1, Cancelled: 1}})
	is(t, errorOf(orders.Resume(ctx, "late")), quorate.ErrConflict)
	must(orders.Delete(ctx, "late"))
	is(t, errorOf(orders.Result[any](ctx, "late")), quorate.ErrKeyNotFound)
}

func TestChildrenAreGatheredAndMistakesFailTheirRuns(t *testing.T) {
	k := sharded(t)
	all, squares := k.Function("all"), k.Function("square")
	square := workOf(squares, 50, func(run *quorate.Run, number int) (int, error) {
		return run.Transaction("square", func(tx *quorate.Tx) (int, error) {
			if number < 0 {
				return 0, quorate.Reject(errors.New("negative"))
			}
			if number == 0 {
				// The first try conflicts.
				if !must(tx.GetMany("rival"))[0].Exists {
					must(k.Put(ctx, "rival", nil))
				}
				tx.Increment("zeros", 1)
			}
			return number * number, nil
		})
	})
	gather := workOf(all, 5, func(run *quorate.Run, numbers []int) ([]int, error) {
		var children []quorate.Child
		for _, number := range numbers {
			// A mistake fails the run although the function ignores it.
			child, _ := run.Start(fmt.Sprint("of ", number), "square", quorate.NewRun{Input: number})
			children = append(children, child)
		}
		return run.Gather[int]("all", children)
	})
	var many, wanted []int
	// The children need two commits.
	for number := range 150 {
		many, wanted = append(many, number), append(wanted, number*number)
	}
	must(all.StartMany(ctx, []quorate.NewRun{
		{ID: "many", Input: many}, {ID: "negative", Input: []int{2, -1}}, {ID: "twice", Input: []int{1, 1}}, {ID: "type", Input: 5},
	}))
	server.RunUntilIdle(t, square, gather)
	equal(t, must(all.Result[[]int](ctx, "many")), wanted)
	equal(t, string(must(k.Get(ctx, "zeros")).Value), "1")
	equal(t, must(squares.Result[int](ctx, "negative~all~of 2")), 4)
	for _, id := range []string{"negative", "twice", "type"} {
		if text := failureOf(t, all, id).Error; !strings.Contains(text, id) {
			t.Errorf("run %s has failed with %s", id, text)
		}
	}
}

func TestCancellationReachesARunningStep(t *testing.T) {
	renders := server.Keyspace(t, nil).Function("render")
	must(renders.Start(ctx, quorate.NewRun{ID: "1"}))
	var cause error
	work := workOf(renders, 1, func(run *quorate.Run, _ any) (any, error) {
		return run.Step("render", func(stepping context.Context, _ quorate.Step) (any, error) {
			must(renders.Cancel(ctx, run.ID))
			<-stepping.Done()
			cause = context.Cause(stepping)
			return nil, stepping.Err()
		})
	})
	// The first renewal of this lease comes after the test's time limit, so it cannot bring the cancellation.
	work.Options.Lease = 30 * time.Minute
	server.RunUntilIdle(t, work)
	is(t, cause, quorate.ErrRunCancelled)
	is(t, errorOf(renders.Result[any](ctx, "1")), quorate.ErrRunCancelled)
}

func TestRefusedChildHidesNeitherTheErrorNorAnUndo(t *testing.T) {
	k := server.Keyspace(t, nil)
	trips := k.Function("trip")
	must(trips.StartMany(ctx, []quorate.NewRun{{ID: "error"}, {ID: "name"}, {ID: "wait"}}))
	var effects []string
	server.RunUntilIdle(t, workOf(trips, 1, func(run *quorate.Run, _ any) (any, error) {
		book := func(context.Context, quorate.Step) (any, error) { effects = append(effects, run.ID); return nil, nil }
		_, _ = run.Step("book", book, quorate.Undo(func(context.Context, quorate.Step) error { return nil }))
		if run.ID == "name" {
			return run.Step("line\nbreak", book)
		}
		_, _ = run.Start("child", "no such name", quorate.NewRun{})
		if run.ID == "error" {
			return nil, errors.New("an error of its own")
		}
		return nil, run.Sleep("rest", time.Hour)
	}))
	equal(t, slices.Sorted(slices.Values(effects)), []string{"error", "name", "wait"})
	for id, cause := range map[string]string{"error": "of its own", "name": "valid name", "wait": "no such name"} {
		if text := failureOf(t, trips, id).Error; !strings.Contains(text, cause) {
			t.Errorf("run %s has failed with %s", id, text)
		}
		var steps []string
		for _, step := range must(trips.Show(ctx, id)).Timeline {
			steps = append(steps, step.Name)
		}
		equal(t, steps, []string{"book", "undo:book"})
	}
}

func TestConflictingStepsTakeTurns(t *testing.T) {
	const runs = 60
	k := server.Keyspace(t, nil)
	counts := k.Function("count")
	must(counts.StartMany(ctx, make([]quorate.NewRun, runs)))
	var calls atomic.Int64
	equal(t, len(server.RunUntilIdle(t, workOf(counts, runs, func(run *quorate.Run, _ any) (any, error) {
		return run.Transaction("add", func(tx *quorate.Tx) (any, error) {
			calls.Add(1)
			_, err := tx.GetMany("sum")
			tx.Increment("sum", 1)
			return nil, err
		})
	}))), 0)
	equal(t, string(must(k.Get(ctx, "sum")).Value), fmt.Sprint(runs))
	// A step finds its keys, may lose to the holder of the turn, and then has the turn.
	if calls.Load() > 3*runs {
		t.Errorf("%d steps have run %d times", runs, calls.Load())
	}
}

func TestStaleJobAndLargeValueFailTheirSteps(t *testing.T) {
	f := server.Keyspace(t, nil).Function("fail")
	var firstJob *quorate.Job
	work := workOf(f, 1, func(run *quorate.Run, _ any) (_ any, err error) {
		switch run.ID {
		case "FENCED":
			finish := func(tx *quorate.Tx) (any, error) { tx.FinishJob(firstJob); return nil, nil }
			_, err = run.Transaction("a", finish, quorate.Attempts(1))
		case "too large":
			_, err = run.Step("a", func(context.Context, quorate.Step) (string, error) { return strings.Repeat("x", 1<<20), nil })
		}
		return fmt.Sprint(err), nil
	})
	replay := work.Handler
	work.Handler = func(ctx context.Context, job *quorate.Job) error {
		firstJob = cmp.Or(firstJob, job)
		return replay(ctx, job)
	}
	for _, id := range []string{"nil", "FENCED", "too large"} {
		must(f.Start(ctx, quorate.NewRun{ID: id}))
		server.RunUntilIdle(t, work)
		equal(t, must(f.Show(ctx, id)).State, quorate.RunCompleted)
		if text := must(f.Result[string](ctx, id)); !strings.Contains(text, id) {
			t.Errorf("the step of run %s has ended with %s", id, text)
		}
	}
}

func TestReturnDuringAStepFailsTheRun(t *testing.T) {
	f := server.Keyspace(t, nil).Function("hasty")
	must(f.Start(ctx, quorate.NewRun{ID: "1"}))
	var undos int
	server.RunUntilIdle(t, workOf(f, 1, func(run *quorate.Run, _ any) (any, error) {
		undo := quorate.Undo(func(context.Context, quorate.Step) error { undos++; return nil })
		_, err := run.Step("book", func(context.Context, quorate.Step) (any, error) { return nil, nil }, undo)
		begun := make(chan struct{})
		go run.Step("slow", func(stepping context.Context, _ quorate.Step) (any, error) {
			close(begun)
			<-stepping.Done()
			return nil, stepping.Err()
		})
		<-begun
		return nil, err
	}))
	if text := failureOf(t, f, "1").Error; !strings.Contains(text, "returned during a step") || undos != 1 {
		t.Errorf("the run has failed with %s after %d undos", text, undos)
	}
}

func TestSimultaneousCallsFailAlone(t *testing.T) {
	echo := sharded(t).Function("echo")
	cancelled, cancel := context.WithCancel(context.Background())
	var starts, waits sync.WaitGroup
	for number := range 20 {
		starts.Add(1)
		waits.Go(func() {
			id, wantStart, wantResult, own := fmt.Sprint(number), error(nil), error(nil), context.Background()
			if number == 7 {
				id, wantStart, wantResult = "a~b", quorate.ErrInvalidArgument, quorate.ErrKeyNotFound
			}
			started, err := echo.Start(own, quorate.NewRun{ID: id, Input: number})
			if starts.Done(); !errors.Is(err, wantStart) || err == nil && started.ID != id {
				t.Errorf("the start of %s: got %q, %v", id, started.ID, err)
			}
			if number == 0 {
				own, wantResult = cancelled, quorate.ErrCancelled
			}
			if result, err := echo.Result[int](own, id); !errors.Is(err, wantResult) || err == nil && result != number {
				t.Errorf("the result of %s: got %d, %v", id, result, err)
			}
		})
	}
	starts.Wait()
	cancel()
	server.RunUntilIdle(t, workOf(echo, 4, func(_ *quorate.Run, number int) (int, error) { return number, nil }))
	waits.Wait()
}
