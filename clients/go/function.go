// Durable functions: the calls that start, read and mend their runs.

package quorate

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"time"
)

const (
	// queuePrefix begins the name of a function's stream of wakeups, and of its workers' group.
	queuePrefix = "_runs."
	// resultWait is the wait of one request for a result. Proxies commonly end a silent request after a minute.
	resultWait = 30 * time.Second
)

// Function is a durable function. A run records its steps, continues after any crash, and repeats no recorded step.
// Inputs, signals, the values of steps and results are encoded with package json.
type Function struct {
	keyspace *Keyspace
	name     string
	version  int
}

// Function returns a handle for a durable function, and sends nothing.
func (k *Keyspace) Function(name string) Function { return Function{k, name, 1} }

// Name returns the function's name.
func (f Function) Name() string { return f.name }

// Version returns a handle with this version of the code, which is 1 by default. A run keeps the version that has
// begun it.
func (f Function) Version(version int) Function { return Function{f.keyspace, f.name, version} }

func (f Function) request(kind requestKind, method string, segments ...string) *request {
	return f.keyspace.request(kind, method, append([]string{"functions", f.name}, segments...)...)
}

// NewRun is a run to start.
type NewRun struct {
	// ID starts only one run while that run is kept. It has no "~". The default is a random ID.
	ID    string
	Input any
	// Key is for flow control and lists, such as a customer.
	Key string
}

func (n NewRun) encode() object {
	fields := object{"id": cmp.Or(n.ID, rand.Text())}
	if input, err := toJSON(n.Input); err != nil {
		fields["input"] = refused{err}
	} else {
		fields["input"] = input
	}
	if n.Key != "" {
		fields["key"] = n.Key
	}
	return fields
}

// OpStart starts a run of a durable function. An existing run with the ID is no error, and makes the result's Found
// true. Under your own idempotency key, the run needs an ID.
func OpStart(function string, run NewRun) Op {
	return Op{object{"start": object{"function": function, "run": run.encode()}}}
}

// Start starts a run of a durable function at the commit, unless a run has its ID then.
func (tx *Tx) Start(function Function, run NewRun) {
	tx.buffer(func() error {
		if function.keyspace == nil || function.keyspace.name != tx.keyspace.name {
			return invalid("the function is of another keyspace", "use a function of the transaction's keyspace")
		}
		tx.streamOps = append(tx.streamOps, OpStart(function.name, run))
		return nil
	})
}

// StartedRun is a run after a start.
type StartedRun struct {
	RunStatus
	// Created is false if a run with this ID existed, perhaps from an earlier attempt of the same call.
	Created bool
	Receipt Receipt
}

// Start starts a run, or returns the existing run of its ID. It is safe to repeat with the same ID.
func (f Function) Start(ctx context.Context, run NewRun) (StartedRun, error) {
	document, err := f.encode(ctx, run)
	if err != nil {
		return StartedRun{}, err
	}
	started, place, err := f.keyspace.client.runStarts.ask(ctx, f, document, Unknown, f.start)
	if err != nil {
		return StartedRun{}, err
	}
	return started[place], nil
}

// StartMany starts up to 1000 runs in one request. After an error, some of them may have started.
func (f Function) StartMany(ctx context.Context, runs []NewRun) (_ []StartedRun, err error) {
	documents := make([]json.RawMessage, len(runs))
	for i, run := range runs {
		if documents[i], err = f.encode(ctx, run); err != nil {
			return nil, err
		}
	}
	return f.start(ctx, documents)
}

func (f Function) encode(ctx context.Context, run NewRun) (json.RawMessage, error) {
	fields := run.encode()
	if tracer := f.keyspace.client.tracer; tracer != nil {
		if parent := tracer.TraceContext(ctx).Parent; parent != "" {
			fields[traceparentName] = parent
		}
	}
	encoded := f.request(idempotent, "POST").json(fields)
	return encoded.body, encoded.err
}

func (f Function) start(ctx context.Context, runs []json.RawMessage) ([]StartedRun, error) {
	type wireStarted struct {
		Created bool
		Run     wireRun
	}
	var wire struct{ Runs []wireStarted }
	got, err := f.request(idempotent, "POST", "start").json(object{"runs": runs}).send(ctx, &wire)
	if err == nil && len(wire.Runs) != len(runs) {
		err = undecodable(fmt.Errorf("%d results for %d runs", len(wire.Runs), len(runs)), Unknown)
	}
	return convert(wire.Runs, func(w wireStarted) StartedRun { return StartedRun{w.Run.decode(), w.Created, got.receipt} }), err
}

// EndedRun is a run that has ended. Only a completed run has a Result.
type EndedRun struct {
	RunStatus
	Result json.RawMessage
}

// RunResults has the outcomes of runs.
type RunResults struct {
	// Ended has up to about 2 MiB of results. Ask again for the other runs.
	Ended []EndedRun
	// Missing has the IDs without a run.
	Missing []string
	Receipt Receipt
}

// Results returns those of up to 1000 runs that have ended. It waits for the first of them for up to a minute.
func (f Function) Results(ctx context.Context, ids []string, wait time.Duration) (RunResults, error) {
	return f.results(ctx, ids, wait)
}

func (f Function) results(ctx context.Context, ids any, wait time.Duration) (RunResults, error) {
	type wireEnded struct {
		Run    wireRun
		Result string
	}
	var wire struct {
		Runs    []wireEnded
		Missing []string
	}
	r := f.request(read, "POST", "results").json(object{"ids": ids, "wait_ms": wait.Milliseconds()})
	got, err := r.waiting(wait).send(ctx, &wire)
	ended := convert(wire.Runs, func(w wireEnded) EndedRun { return EndedRun{w.Run.decode(), rawJSON(w.Result)} })
	return RunResults{ended, wire.Missing, got.receipt}, err
}

// Result waits for the end of a run, and returns its result. The error is a [*RunError] if the run has failed or was
// cancelled, and matches [ErrKeyNotFound] if the run does not exist.
func (f Function) Result[T any](ctx context.Context, id string) (none T, _ error) {
	document, err := toJSON(id)
	if err != nil {
		return none, err
	}
	send := func(ctx context.Context, ids []json.RawMessage) (RunResults, error) {
		return f.results(ctx, ids, resultWait)
	}
	// JSON replaces the bytes that are no UTF-8, and so does this conversion.
	id = string([]rune(id))
	for {
		results, _, err := f.keyspace.client.runWaits.ask(ctx, f, json.RawMessage(document), NotApplied, send)
		switch at := slices.IndexFunc(results.Ended, func(run EndedRun) bool { return run.ID == id }); {
		case err != nil:
			return none, err
		case slices.Contains(results.Missing, id):
			return none, notApplied(ErrKeyNotFound, fmt.Sprintf("function %s has no run %q", f.name, id),
				"check the ID; an ended run is deleted after its retention")
		case at < 0:
		case results.Ended[at].State != RunCompleted:
			return none, &RunError{results.Ended[at].RunStatus}
		default:
			return fromJSON[T]("the result", string(results.Ended[at].Result))
		}
	}
}

// RunError is the error of [Function.Result] for a run that has failed or was cancelled.
type RunError struct{ Run RunStatus }

func (e *RunError) Error() string {
	if e.Run.State == RunCancelled {
		return fmt.Sprintf("run %q was cancelled", e.Run.ID)
	}
	return fmt.Sprintf("run %q has failed: %s", e.Run.ID, e.Run.Error)
}

// Is matches [ErrRunCancelled] if the run was cancelled.
func (e *RunError) Is(target error) bool {
	return e.Run.State == RunCancelled && target == ErrRunCancelled
}

// RunDetails has a run with its values.
type RunDetails struct {
	RunStatus
	Input, Result json.RawMessage
	// Timeline has the steps in the order of their records.
	Timeline []RunStep
	Receipt  Receipt
}

// Status returns a run's status. The error matches [ErrKeyNotFound] if the run does not exist.
func (f Function) Status(ctx context.Context, id string) (RunStatus, error) {
	var wire struct{ Run wireRun }
	_, err := f.request(read, "GET", "run").param("id", id).send(ctx, &wire)
	return wire.Run.decode(), err
}

// Show returns a run with its values and all its steps.
func (f Function) Show(ctx context.Context, id string) (RunDetails, error) {
	var steps []wireStep
	for after := ""; ; {
		var wire struct {
			Run                 wireRun
			Input, Result, Next string
			Steps               []wireStep
		}
		got, err := f.request(read, "GET", "run").param("id", id).optional("after", after).send(ctx, &wire)
		if err != nil {
			return RunDetails{}, err
		}
		if steps, after = append(steps, wire.Steps...), wire.Next; after == "" {
			slices.SortFunc(steps, func(a, b wireStep) int { return a.Number - b.Number })
			timeline := convert(steps, wireStep.decode)
			return RunDetails{wire.Run.decode(), rawJSON(wire.Input), rawJSON(wire.Result), timeline, got.receipt}, nil
		}
	}
}

// RunListOptions selects runs. The zero value selects all runs.
type RunListOptions struct {
	State RunState
	Key   string
}

// List yields the runs by state, or by their start if a Key is set, with the latest first. An error is the last element.
func (f Function) List(ctx context.Context, o RunListOptions) iter.Seq2[RunStatus, error] {
	return func(yield func(RunStatus, error) bool) {
		for after := ""; ; {
			var wire struct {
				Runs []wireRun
				Next string
			}
			r := f.request(read, "GET", "runs").optional("state", string(o.State)).optional("key", o.Key)
			if _, err := r.param("limit", runsMax).optional("after", after).send(ctx, &wire); err != nil {
				yield(RunStatus{}, err)
				return
			}
			for _, run := range wire.Runs {
				if !yield(run.decode(), nil) {
					return
				}
			}
			if after = wire.Next; after == "" {
				return
			}
		}
	}
}

// RunChanged is the result of a change of a run.
type RunChanged struct {
	// Changed is false if the change was made before, or does not apply to the run's state.
	Changed bool
	// State is empty after a deletion.
	State   RunState
	Receipt Receipt
}

// Signal sends a signal, which may arrive before the run waits for it. Only the first signal of a name counts.
func (f Function) Signal(ctx context.Context, id, name string, value any) (RunChanged, error) {
	text, err := toJSON(value)
	if err != nil {
		return RunChanged{}, err
	}
	return f.change(ctx, "signal", object{"id": id, "name": name, "value": text})
}

// Cancel cancels a run and its descendants. Each of them undoes its steps before it ends.
func (f Function) Cancel(ctx context.Context, id string) (RunChanged, error) {
	return f.change(ctx, "cancel", object{"id": id})
}

// Resume continues a failed run at the step that has failed it. It fails with [ErrConflict] if the run has undone steps.
func (f Function) Resume(ctx context.Context, id string) (RunChanged, error) {
	return f.change(ctx, "resume", object{"id": id})
}

// Delete removes a run and its descendants. It fails with [ErrConflict] if any of them is unfinished.
func (f Function) Delete(ctx context.Context, id string) (RunChanged, error) {
	return f.change(ctx, "delete", object{"id": id})
}

func (f Function) change(ctx context.Context, verb string, body object) (result RunChanged, err error) {
	got, err := f.request(idempotent, "POST", verb).json(body).send(ctx, &result)
	result.Receipt = got.receipt
	return result, err
}

// FunctionInfo has the numbers of a function's runs.
type FunctionInfo struct {
	Name                                                   string
	Queued, Running, Waiting, Completed, Failed, Cancelled int64
	// Overdue counts the waiting runs whose time passed more than a minute ago.
	Overdue int64
	// Partial says that the numbers are lower bounds. The next call counts further.
	Partial bool
}

// Functions returns the functions whose runs the caller may read, by name.
func (k *Keyspace) Functions(ctx context.Context) ([]FunctionInfo, error) {
	var wire struct{ Functions []FunctionInfo }
	_, err := k.request(read, "GET", "functions").send(ctx, &wire)
	return wire.Functions, err
}

func toJSON(value any) (string, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return "", invalid("a value has no JSON text: "+err.Error(), "use a value that JSON can represent")
	}
	return string(text), nil
}

// fromJSON treats a missing value as null.
func fromJSON[T any](what, text string) (value T, _ error) {
	if err := json.Unmarshal([]byte(cmp.Or(text, "null")), &value); err != nil {
		return value, invalid(what+" has another type: "+err.Error(), "use a type that fits the recorded JSON")
	}
	return value, nil
}
