package quorate_test

import (
	"fmt"
	"testing"
	"time"

	"quorate.example/quorate"
)

const (
	reminder = "remind/17 é?"
	rare     = "30 6 29 feb *"
)

func withStream(t *testing.T) (*quorate.Keyspace, quorate.Stream) {
	k := sharded(t)
	must(k.Stream("s").Create(ctx, nil))
	return k, k.Stream("s")
}

func inHours(value string, hours time.Duration) quorate.NewRecord {
	return quorate.NewRecord{Value: []byte(value)}.WithDelay(hours * time.Hour)
}

// waiting returns the value of each delayed record, and the hours until its time.
func waiting(s quorate.Stream) (lines []string) {
	for record, err := range s.Delayed(ctx, quorate.PagingOptions{PageSize: 2}) {
		lines = append(lines, fmt.Sprintf("%s %.0f", must(record, err).Value, time.Until(record.DeliverAt).Hours()))
	}
	return lines
}

func TestDelayedRecordsAreListedMovedAndCancelled(t *testing.T) {
	_, s := withStream(t)
	at := time.UnixMilli(time.Now().Add(3 * time.Hour).UnixMilli())
	both := quorate.NewRecord{Key: []byte("k"), Value: []byte("both"), DeliverAt: at}.WithDelay(time.Second)
	ids := must(s.AppendWithIDs(ctx, []quorate.NewRecord{{Value: []byte("now")}, inHours("relative", 2), both})).DelayedIDs
	equal(t, must(s.PutDelayed(ctx, reminder, inHours("old", 1), "")).Found, false)
	equal(t, must(s.PutDelayed(ctx, reminder, inHours("new", 1), quorate.ReplaceWaiting)).Found, true)
	must(s.PutDelayed(ctx, reminder, inHours("dropped", 1), quorate.KeepWaiting))
	equal(t, waiting(s), []string{"new 1", "relative 2", "both 3"})
	shown := must(s.GetDelayed(ctx, ids[2]))
	equal(t, []any{ids[0], shown.ID, string(shown.Key), shown.DeliverAt}, []any{"", ids[2], "k", at})
	equal(t, []bool{must(s.CancelDelayed(ctx, ids[1])).Found, must(s.CancelDelayed(ctx, ids[1])).Found}, []bool{true, false})
	must(s.MoveDelayed(ctx, reminder, quorate.Due{At: at.Add(time.Second)}))
	counts := must(s.CountDelayed(ctx))
	equal(t, *counts, quorate.DelayedCounts{Records: 2, Next: at, Receipt: counts.Receipt})
	must(s.MoveDelayed(ctx, reminder, quorate.Due{}))
	equal(t, string(must(first(s.Follow(ctx, quorate.RecordOptions{From: quorate.AtOffset(1)}))).Value), "new")
	equal(t, must(s.GetDelayed(ctx, reminder)), nil)
	is(t, errorOf(s.PutDelayed(ctx, "timeless", quorate.NewRecord{}, "")), quorate.ErrInvalidArgument)
	is(t, errorOf(s.CancelDelayed(ctx, ids[0])), quorate.ErrInvalidArgument)
}

func TestTransactionsChangeDelayedRecords(t *testing.T) {
	k, s := withStream(t)
	added := run(k, quorate.OpAppend("s", inHours("plain", 1)), quorate.OpPutDelayed("s", reminder, inHours("named", 1), ""))
	plain := added[0].DelayedID()
	changes := run(k, quorate.OpMoveDelayed("s", plain, quorate.Due{Delay: 2 * time.Hour}), quorate.OpCancelDelayed("s", "never"))
	equal(t, []bool{added[1].Found(), changes[0].Found(), changes[1].Found()}, []bool{false, true, false})
	equal(t, waiting(s), []string{"named 1", "plain 2"})
	is(t, k.Transaction(ctx, func(tx *quorate.Tx) error {
		tx.Put("order/17", []byte("paid"))
		tx.CancelDelayed("s", reminder)
		tx.MoveDelayed("s", plain, quorate.Due{Delay: 4 * time.Hour})
		tx.PutDelayed("s", "survey", inHours("survey", 3), quorate.KeepWaiting)
		tx.PutSchedule("s", reminder, quorate.NewRecord{Value: []byte("digest")}, quorate.ScheduleTimes{Cron: rare})
		return nil
	}), nil)
	equal(t, waiting(s), []string{"survey 3", "plain 4"})
	equal(t, run(k, quorate.OpDeleteSchedule("s", reminder))[0].Found(), true)
	equal(t, must(s.GetSchedule(ctx, reminder)), nil)
}

func TestADelayCountsFromItsRequestAndADebounceHasALongestWait(t *testing.T) {
	_, s := withStream(t)
	first, changed := inHours("first", 1), inHours("changed", 1)
	changed.DeliverAt = changed.DeliverAt.Add(2 * time.Hour)
	must(s.PutDelayed(ctx, "changed", changed, ""))
	sent := time.Now().Truncate(time.Millisecond)
	must(s.PutDelayed(ctx, reminder, first, quorate.ReplaceWithin(2*time.Hour)))
	equal(t, must(s.GetDelayed(ctx, reminder)).DeliverAt.Before(sent.Add(time.Hour)), false)
	must(s.PutDelayed(ctx, reminder, inHours("last", 5), quorate.ReplaceWithin(4*time.Hour)))
	equal(t, waiting(s), []string{"last 2", "changed 3"})
}

func TestEnsureCreatesAStreamOrChangesOnlyTheGivenFields(t *testing.T) {
	jobs := sharded(t).Stream("jobs")
	must(jobs.Ensure(ctx, quorate.Contract{"cleanup": "consumed", "groups": "senders"}))
	must(jobs.Ensure(ctx, quorate.Contract{"partitions": 2}))
	must(jobs.Ensure(ctx, nil))
	info := must(jobs.Describe(ctx))
	equal(t, []any{info.Contract["groups"], len(info.Partitions)}, []any{[]any{"senders"}, 2})
}

func TestSchedulesArePausedRunAndDeleted(t *testing.T) {
	_, s := withStream(t)
	report, times := quorate.NewRecord{Value: []byte("report")}, quorate.ScheduleTimes{Cron: rare, Zone: "Europe/Berlin"}
	stored := must(s.PutSchedule(ctx, reminder, report, times))
	shown := must(s.GetSchedule(ctx, reminder))
	equal(t, []any{stored.Found, shown.Next, shown.Last.IsZero()}, []any{false, stored.Next, true})
	equal(t, []any{shown.ScheduleTimes, shown.Value}, []any{times, report.Value})
	equal(t, must(s.PauseSchedule(ctx, reminder)).Found, true)
	equal(t, must(s.RunSchedule(ctx, reminder)).Appended, &quorate.RecordPosition{})
	must(s.PutSchedule(ctx, "tick", report, quorate.ScheduleTimes{Every: time.Second}))
	var listed []any
	for schedule, err := range s.Schedules(ctx, quorate.PagingOptions{PageSize: 1}) {
		listed = append(listed, must(schedule, err).Name, schedule.Paused, schedule.Every)
	}
	equal(t, listed, []any{reminder, true, time.Duration(0), "tick", false, time.Second})
	equal(t, must(first(s.Follow(ctx, quorate.RecordOptions{From: quorate.AtOffset(1)}))).Timestamp.Nanosecond(), 0)
	must(s.ResumeSchedule(ctx, reminder))
	equal(t, must(s.GetSchedule(ctx, reminder)).Paused, false)
	equal(t, []bool{must(s.DeleteSchedule(ctx, "tick")).Found, must(s.DeleteSchedule(ctx, "tick")).Found}, []bool{true, false})
	equal(t, must(s.GetSchedule(ctx, "tick")), nil)
	equal(t, must(s.RunSchedule(ctx, "tick")).Appended, nil)
	is(t, errorOf(s.PutSchedule(ctx, "delayed", inHours("v", 1), times)), quorate.ErrInvalidArgument)
}
