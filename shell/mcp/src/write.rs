//! The tool `write`.

use cli_support::provisional::notices;
use quorate::{Applied, Condition, Error, Keyspace, Receipt, WriteCall};
use serde_json::{Value, json};
use types::Reason;

use crate::{arguments::Write, cluster::describe_change_error};

/// Puts or deletes a key under an idempotency key. A key that the agent has not chosen is dropped if it is refused.
pub async fn run(keyspace: Keyspace, arguments: &Write, idempotency_key: &str) -> Result<Value, String> {
    if arguments.if_revision == Some(0) && arguments.value.is_none() {
        return Err("not done: a key that must not exist cannot be removed".to_owned());
    }
    let (key, mut name) = (&arguments.key, Some(idempotency_key));
    loop {
        let result = match &arguments.value {
            Some(value) => {
                send(keyspace.put(key, value), arguments, name, |put| (put.revision, &put.receipt)).await
            }
            None => send(keyspace.delete(key), arguments, name, |done| (done.revision, &done.receipt)).await,
        };
        match result {
            Err(error) if name.is_some() && arguments.idempotency_key.is_none() && refuses_key(&error) => {
                name = None
            }
            result => return result.map_err(|error| describe_change_error(&error, name)),
        }
    }
}

fn refuses_key(error: &Error) -> bool {
    error.applied() == Applied::NotApplied
        && matches!(
            Reason::received(error.reason()),
            Reason::IdempotencyKey | Reason::LeaderlessIdempotencyKey
        )
}

/// Sends the put or the deletion. `outcome` selects the revision and the receipt of its result.
async fn send<T>(
    call: WriteCall<T>,
    arguments: &Write,
    name: Option<&str>,
    outcome: fn(&T) -> (Option<u64>, &Receipt),
) -> Result<Value, Error> {
    let call = name.into_iter().fold(call, WriteCall::idempotency_key);
    let call = match arguments.if_revision {
        None => call,
        Some(0) => call.only_if(Condition::Absent),
        Some(revision) => call.only_if(Condition::Matches(revision)),
    };
    let answer = arguments.ack.iter().fold(call, |call, ack| call.parameter("ack", ack)).response().await?;
    let (revision, receipt) = outcome(&answer);
    // Under a generated key, only a retry within this call can be a repetition.
    let done_before = receipt.deduplicated && arguments.idempotency_key.is_some();
    let mut response = json!({
        "revision": revision, "idempotency_key": name, "done_before": done_before, "receipt": receipt,
    });
    if let Some(write) = answer.provisional() {
        let next_step = "Do not repeat it or report it as done; call outcome with provisional.id.";
        response["warning"] = format!("PROVISIONAL: {}. {next_step}", notices::of_write(write)).into();
        response["provisional"] = json!(write);
    }
    Ok(response)
}
