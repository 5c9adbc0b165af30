//! The work of the tools about durable functions.

use std::time::Duration;

use cli_support::{client::CallError, output::full_receipt};
use quorate::{
    Applied, Error, Keyspace,
    runs::{NewRun, RunStep},
};
use serde_json::{Value, json};

use super::{
    arguments::{FollowRun, StartRun},
    cluster::{describe_change_error, describe_error},
    pages::{PAGE_MAX, Page, without_nulls},
    tools::WAIT_MS_MAX,
};

pub async fn start(keyspace: Keyspace, arguments: &StartRun, id: &str) -> Result<Value, String> {
    let input = arguments.input.as_deref().unwrap_or("null");
    if let Err(error) = input.parse::<Value>() {
        return Err(format!("not done: `input` is not JSON ({error}); put a string into double quotes"));
    }
    let run = arguments.key.as_deref().into_iter().fold(NewRun::from_json(id, input), NewRun::key);
    match keyspace.function(&arguments.function).start_many([run]).await {
        Ok(started) => {
            let first = started.runs.first();
            Ok(json!({
                "created": first.map(|first| first.created),
                "run": first.map(|first| without_nulls(json!(first.run))),
                "receipt": full_receipt(&started.receipt),
            }))
        }
        Err(error) if error.applied() == Applied::NotApplied => Err(describe_change_error(&error, None)),
        Err(error) => Err(format!(
            "{} [applied: unknown; call again with the same id: it starts only one run] [id: {id}]",
            describe_error(CallError::of_change(&error))
        )),
    }
}

pub async fn follow(keyspace: Keyspace, arguments: &FollowRun) -> Result<Page, Error> {
    let function = keyspace.function(&arguments.function);
    if arguments.wait_ms > 0 {
        function.results(&[&arguments.id], Duration::from_millis(arguments.wait_ms.min(WAIT_MS_MAX))).await?;
    }
    let details = function.show(&arguments.id).await?;
    let later = details.steps.iter().filter(|step| step.number >= arguments.from_step);
    let steps = Vec::from_iter(later.map(shown));
    let (run, result) = (without_nulls(json!(details.run)), details.result);
    Ok(Page::new(steps.len().min(PAGE_MAX as usize), move |count| {
        let next = steps.get(count).map(|step| &step["number"]);
        without_nulls(json!({"run": run, "result": result, "steps": steps[..count], "next": next}))
    }))
}

/// A step without its value, since the values of one run can have 64 MiB.
fn shown(step: &RunStep) -> Value {
    let mut fields = json!(step);
    fields["value"] = Value::Null;
    without_nulls(fields)
}
