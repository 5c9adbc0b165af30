// Schedules, which append a record at each due time.

package quorate

import (
	"context"
	"iter"
	"time"
)

// ScheduleTimes has either Every, or Cron with an optional Zone.
type ScheduleTimes struct {
	// Every makes the multiples of an interval since 1970 due.
	Every time.Duration
	// Cron is an expression with five fields, or a word such as "@daily".
	Cron string
	// Zone is the IANA time zone of Cron. The default is "UTC".
	Zone string
}

func (t ScheduleTimes) encode(record NewRecord) object {
	fields := object{"record": record.encode()}
	if t.Every != 0 {
		fields["every_ms"] = t.Every.Milliseconds()
	}
	if t.Cron != "" {
		fields["cron"] = t.Cron
	}
	if t.Zone != "" {
		fields["zone"] = t.Zone
	}
	return fields
}

// ScheduleStored is the result of the put of a schedule.
type ScheduleStored struct {
	// Found means that a schedule had the name before.
	Found bool
	// Next has the next three due times, unless the schedule is paused.
	Next    []time.Time
	Receipt Receipt
}

// Schedule is a stored schedule, with the content of its records.
type Schedule struct {
	RecordContent
	ScheduleTimes
	Name   string
	Paused bool
	// Next has the next three due times, unless the schedule is paused.
	Next []time.Time
	// Last is the due time of the last record, or zero before the first.
	Last    time.Time
	Receipt Receipt
}

// ScheduleRun is the result of a run outside the schedule's times.
type ScheduleRun struct {
	// Appended is nil if no schedule has the name.
	Appended *RecordPosition
	Receipt  Receipt
}

// PutSchedule creates or replaces a schedule. A program may put its schedules at each start: a paused schedule stays
// paused.
func (s Stream) PutSchedule(
	ctx context.Context, name string, record NewRecord, times ScheduleTimes, options ...WriteOption,
) (ScheduleStored, error) {
	fields := times.encode(record)
	var wire struct {
		Found  bool
		NextMs []int64 `json:"next_ms"`
	}
	got, err := with(s.request(write, "PUT", "schedules", name).json(fields), options).send(ctx, &wire)
	return ScheduleStored{wire.Found, convert(wire.NextMs, time.UnixMilli), got.receipt}, err
}

// GetSchedule returns the schedule with this name, or else nil.
func (s Stream) GetSchedule(ctx context.Context, name string, level ...Level) (*Schedule, error) {
	var wire struct{ Schedule *wireSchedule }
	got, err := with(s.request(read, "GET", "schedules", name), level).send(ctx, &wire)
	return ifPresent(wire.Schedule, func(w wireSchedule) Schedule { return w.decode(got.receipt) }), err
}

// Schedules yields the schedules, by name. An error is the last element.
func (s Stream) Schedules(ctx context.Context, options PagingOptions) iter.Seq2[Schedule, error] {
	return paged(ctx, s, "schedules", options, wireSchedule.decode)
}

// PauseSchedule pauses a schedule. Its due times get no record until it is resumed.
func (s Stream) PauseSchedule(ctx context.Context, name string, options ...WriteOption) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "POST", "schedules", name, "pause"), options)
}

// ResumeSchedule continues a paused schedule at its next due time.
func (s Stream) ResumeSchedule(ctx context.Context, name string, options ...WriteOption) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "POST", "schedules", name, "resume"), options)
}

// RunSchedule appends a schedule's record now, and changes no due time.
func (s Stream) RunSchedule(ctx context.Context, name string, options ...WriteOption) (ScheduleRun, error) {
	var wire struct{ Appended *wirePosition }
	got, err := with(s.request(write, "POST", "schedules", name, "run"), options).send(ctx, &wire)
	return ScheduleRun{ifPresent(wire.Appended, wirePosition.decode), got.receipt}, err
}

// DeleteSchedule removes a schedule.
func (s Stream) DeleteSchedule(ctx context.Context, name string, options ...WriteOption) (DelayedChanged, error) {
	return changed(ctx, s.request(write, "DELETE", "schedules", name), options)
}

// OpPutSchedule creates or replaces a schedule.
func OpPutSchedule(stream, name string, record NewRecord, times ScheduleTimes) Op {
	fields := times.encode(record)
	fields["stream"], fields["name"] = stream, name
	return Op{object{"put_schedule": fields}}
}

// OpDeleteSchedule removes a schedule. A missing schedule is no error.
func OpDeleteSchedule(stream, name string) Op {
	return Op{object{"delete_schedule": object{"stream": stream, "name": name}}}
}

type wireSchedule struct {
	wireRecord
	Name, Cron, Zone string
	Paused           bool
	EveryMs          int64   `json:"every_ms"`
	NextMs           []int64 `json:"next_ms"`
	LastMs           *int64  `json:"last_ms"`
}

func (w wireSchedule) decode(receipt Receipt) Schedule {
	times, next := ScheduleTimes{milliseconds(w.EveryMs), w.Cron, w.Zone}, convert(w.NextMs, time.UnixMilli)
	return Schedule{w.content(), times, w.Name, w.Paused, next, timeOrZero(w.LastMs), receipt}
}
