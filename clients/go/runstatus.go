// The status of a run, and its recorded steps.

package quorate

import (
	"encoding/json"
	"time"
)

// RunState is the state of a run.
type RunState string

// The last three states are final, unless an operator resumes a failed run.
const (
	RunQueued    RunState = "queued"
	RunRunning   RunState = "running"
	RunWaiting   RunState = "waiting"
	RunCompleted RunState = "completed"
	RunFailed    RunState = "failed"
	RunCancelled RunState = "cancelled"
)

// StepKind is the kind of a step.
type StepKind string

// The kinds of steps.
const (
	KindStep        StepKind = "step"
	KindTransaction StepKind = "transaction"
	KindUndo        StepKind = "undo"
	KindSleep       StepKind = "sleep"
	KindWait        StepKind = "wait"
	KindChild       StepKind = "child"
	KindGather      StepKind = "gather"
)

// StepState is the state of a step.
type StepState string

// StepWaiting also stands for a backoff, and for an unfinished child.
const (
	StepWaiting   StepState = "waiting"
	StepCompleted StepState = "completed"
	StepFailed    StepState = "failed"
	StepTimedOut  StepState = "timed_out"
	StepCancelled StepState = "cancelled"
)

// RunName names a run.
type RunName struct{ Function, ID string }

// RunStatus is the status of a run. A field that does not apply has its zero value.
type RunStatus struct {
	RunName
	State RunState
	Key   string
	// Version is that of the code that began the run.
	Version  int
	Progress json.RawMessage
	// Error is the reason why the run has failed, or undoes its steps. FailedStep has raised it.
	Error, FailedStep string
	// WaitsFor is the step for which the run waits until Due.
	WaitsFor        string
	Due             time.Time
	CancelRequested bool
	// ChildrenFailed includes the cancelled children.
	Steps, Children, ChildrenEnded, ChildrenFailed int
	Parent                                         *RunName
	// Started is zero for a start in a transaction, until a worker begins the run.
	Started, Ended time.Time
}

// RunStep is a recorded step.
type RunStep struct {
	Name  string
	Kind  StepKind
	State StepState
	Value json.RawMessage
	// Error is that of the last failed attempt.
	Error          string
	Attempts       int
	Started, Ended time.Time
	Child          *RunName
}

type wireRun struct {
	RunName
	State                    RunState
	Key, Progress, Error     string
	Version, Steps, Children int
	Parent                   *RunName
	FailedStep               string `json:"failed_step"`
	WaitsFor                 string `json:"waits_for"`
	CancelRequested          bool   `json:"cancel_requested"`
	ChildrenEnded            int    `json:"children_ended"`
	ChildrenFailed           int    `json:"children_failed"`
	DueMs                    *int64 `json:"due_ms"`
	CreatedMs                *int64 `json:"created_ms"`
	EndedMs                  *int64 `json:"ended_ms"`
}

func (w wireRun) decode() RunStatus {
	return RunStatus{
		RunName: w.RunName, State: w.State, Key: w.Key, Version: w.Version, Progress: rawJSON(w.Progress),
		Error: w.Error, FailedStep: w.FailedStep, WaitsFor: w.WaitsFor, Due: timeOrZero(w.DueMs),
		CancelRequested: w.CancelRequested, Steps: w.Steps, Parent: w.Parent,
		Children: w.Children, ChildrenEnded: w.ChildrenEnded, ChildrenFailed: w.ChildrenFailed,
		Started: timeOrZero(w.CreatedMs), Ended: timeOrZero(w.EndedMs),
	}
}

type wireStep struct {
	Name, Value, Error string
	Number, Attempts   int
	Kind               StepKind
	State              StepState
	Child              *RunName
	StartedMs          *int64 `json:"started_ms"`
	EndedMs            *int64 `json:"ended_ms"`
}

func (w wireStep) decode() RunStep {
	started, ended := timeOrZero(w.StartedMs), timeOrZero(w.EndedMs)
	return RunStep{w.Name, w.Kind, w.State, rawJSON(w.Value), w.Error, w.Attempts, started, ended, w.Child}
}

func rawJSON(text string) json.RawMessage {
	if text == "" {
		return nil
	}
	return json.RawMessage(text)
}
