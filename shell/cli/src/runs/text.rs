//! Functions, runs and timelines as text for people.

use cli_support::due_time::due_time;
use quorate::runs::{FunctionInfo, RunDetails, RunName, RunState, RunStatus, RunStep, StepState};
use serde::Serialize;
use serde_json::json;

use crate::{
    jobs::excerpt,
    output::{cell, readable, readable_seconds, table},
};

/// Users' text on one line, without control characters.
pub fn plain(text: &str) -> String {
    readable(text.as_bytes())
}

/// The name of a state or a kind in the HTTP API.
pub fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().replace('_', " ")
}

pub fn functions(functions: &[FunctionInfo]) -> String {
    let rows = functions.iter().map(|it| {
        [
            plain(&it.name),
            it.queued.to_string(),
            it.running.to_string(),
            it.waiting.to_string(),
            it.overdue.to_string(),
            it.completed.to_string(),
            it.failed.to_string(),
            it.cancelled.to_string(),
        ]
    });
    table(["FUNCTION", "QUEUED", "RUNNING", "WAITING", "OVERDUE", "COMPLETED", "FAILED", "CANCELLED"], rows)
}

pub fn runs(runs: &[RunStatus]) -> String {
    let rows = runs.iter().map(|run| {
        [
            plain(&run.id),
            word(run.state),
            cell(run.key.as_deref().map(short)),
            cell(run.created_ms.map(|ms| due_time(ms, None))),
            run.steps.to_string(),
            cell(run.waits_for.as_deref().map(short)),
            cell(run.progress.as_deref().map(short)),
            cell(run.error.as_deref().map(short)),
        ]
    });
    table(["ID", "STATE", "KEY", "STARTED", "STEPS", "WAITS FOR", "PROGRESS", "ERROR"], rows)
}

/// A run's state, then a line for each field that it has, and its timeline.
pub fn details(details: &RunDetails) -> String {
    let run = &details.run;
    let time = |ms: u64| due_time(ms, None);
    let children =
        format!("{}, of which {} ended and {} failed", run.children, run.children_ended, run.children_failed);
    let fields = [
        ("key", run.key.as_deref().map(plain)),
        ("parent", run.parent.as_ref().map(name)),
        ("version", run.version.map(|version| version.to_string())),
        ("started", run.created_ms.map(time)),
        ("ended", run.ended_ms.map(time)),
        ("waits for", run.waits_for.as_deref().map(plain)),
        ("until", run.due_ms.map(time)),
        ("children", (run.children > 0).then_some(children)),
        ("input", Some(short(&details.input))),
        ("progress", run.progress.as_deref().map(plain)),
        ("result", details.result.as_deref().map(short)),
        ("failed at", run.failed_step.as_deref().map(plain)),
        ("error", run.error.as_deref().map(plain)),
    ];
    let mut text = word(run.state);
    if run.cancel_requested && matches!(run.state, RunState::Queued | RunState::Running | RunState::Waiting) {
        text += ", and is being cancelled";
    }
    for (label, value) in fields {
        text.extend(value.map(|value| format!("\n  {label:<10} {value}")));
    }
    if let Some(first) = details.steps.first() {
        let start_ms = run.created_ms.unwrap_or(first.started_ms);
        let rows = details.steps.iter().map(|step| step_row(step, start_ms));
        text += "\n\n";
        text += &table(["BEGAN", "TOOK", "STEP", "KIND", "STATE", "ATTEMPTS", "OUTCOME"], rows);
    }
    text
}

fn step_row(step: &RunStep, start_ms: u64) -> [String; 7] {
    // A completed step keeps the error of an earlier attempt.
    let outcome = if step.state == StepState::Completed { &step.value } else { &step.error };
    let outcome = outcome.as_deref().map(short);
    let outcome = match (step.child.as_ref().map(name), outcome) {
        (Some(child), Some(outcome)) => Some(format!("{child}: {outcome}")),
        (child, outcome) => child.or(outcome),
    };
    [
        format!("+{}", duration(step.started_ms.saturating_sub(start_ms))),
        cell(step.ended_ms.map(|ended_ms| duration(ended_ms.saturating_sub(step.started_ms)))),
        plain(&step.name),
        word(step.kind),
        word(step.state),
        cell((step.attempts > 0).then_some(step.attempts)),
        cell(outcome),
    ]
}

fn name(run: &RunName) -> String {
    format!("run {} of {}", plain(&run.id), plain(&run.function))
}

fn short(text: &str) -> String {
    excerpt(text.as_bytes())
}

fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        _ => readable_seconds(ms / 1_000),
    }
}
