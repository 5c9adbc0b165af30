//! `quorate delayed`: lists, shows, moves and cancels the records that wait for their time.

use std::time::Duration;

use cli_support::{
    due_time::{due_time, sent_due_time},
    streams::CommandKeyspace,
};
use quorate::streams::{DelayedRecord, DueTime};
use serde_json::{Value, json};

use super::waiting::{change, details, document};
use crate::{
    args::delayed::{CancelRecord, DelayedCommand, ListDelayed, MoveRecord, NamedRecord},
    failure::{Exit, Failure, note},
    jobs::{command_line, excerpt, shell_word},
    output::{self, cell, print_result, readable},
};

/// Most records in a page of the HTTP API.
const PAGE_RECORDS_MAX: u32 = 1_000;

/// Runs `quorate delayed`.
///
/// # Errors
/// If no record waits under the ID, or the cluster rejects a request.
pub async fn run(command: DelayedCommand, json: bool) -> Result<(), Failure> {
    match command {
        DelayedCommand::List(args) => list(&args, json).await,
        DelayedCommand::Show(args) => show(&args, json).await,
        DelayedCommand::Move(args) => move_record(&args, json).await,
        DelayedCommand::Cancel(args) => cancel(&args, json).await,
    }
}

async fn list(args: &ListDelayed, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let (mut records, mut after) = (Vec::new(), args.after.clone());
    let receipt = loop {
        let limit = PAGE_RECORDS_MAX.min(args.limit - records.len() as u32);
        let page = remote.read(stream.delayed_records(after.as_deref()).limit(limit)).await?;
        records.extend(page.records);
        after = page.next;
        if after.is_none() || records.len() >= args.limit as usize {
            break page.receipt;
        }
    };
    let text = match records.is_empty() {
        true => "no delayed records".to_owned(),
        false => output::table(["ID", "DUE", "PARTITION", "KEY", "VALUE"], records.iter().map(row)),
    };
    let documents: Vec<Value> = records.iter().map(|it| document(it, &it.record)).collect();
    print_result(json, &json!({"records": documents, "next": after, "receipt": receipt}), text);
    if let Some(after) = after.filter(|_| !json) {
        let next_step = format!("raise --limit, or continue with --after {}", shell_word(&after));
        note("more records may follow", Some(&next_step));
    }
    Ok(())
}

fn row(delayed: &DelayedRecord) -> [String; 5] {
    [
        readable(delayed.id.as_bytes()),
        due_time(delayed.deliver_at_ms, None),
        delayed.record.partition.to_string(),
        cell(delayed.record.key.as_deref().map(excerpt)),
        cell(delayed.record.value.as_deref().map(excerpt)),
    ]
}

async fn show(args: &NamedRecord, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let shown = remote.read(stream.delayed_record(&args.id)).await?;
    let delayed = shown.record.ok_or_else(|| missing(args, ""))?;
    let title = format!("delayed record {} of stream {}", readable(args.id.as_bytes()), args.named.stream);
    let text = details(&title, vec![("due", due_time(delayed.deliver_at_ms, None))], &delayed.record);
    print_result(
        json,
        &json!({"record": document(&delayed, &delayed.record), "receipt": shown.receipt}),
        text,
    );
    Ok(())
}

async fn move_record(args: &MoveRecord, json: bool) -> Result<(), Failure> {
    let NamedRecord { named, id } = &args.record;
    let after_delay = || DueTime::after(Duration::from_millis(args.delay_ms.unwrap_or_default()));
    let due = args.deliver_at_ms.map_or_else(after_delay, DueTime::at_ms);
    let at_ms = due.deliver_at_ms;
    let result = change(named, &args.guards, |stream| stream.move_delayed(id, due)).await?;
    if !result.found {
        return Err(missing(&args.record, "; nothing was changed"));
    }
    let document = output::with_fields(json!(result), [("deliver_at_ms", json!(at_ms))]);
    print_result(json, &document, format!("moved {} to {}", readable(id.as_bytes()), sent_due_time(at_ms)));
    Ok(())
}

async fn cancel(args: &CancelRecord, json: bool) -> Result<(), Failure> {
    let NamedRecord { named, id } = &args.record;
    let result = change(named, &args.guards, |stream| stream.cancel_delayed(id)).await?;
    if !result.found {
        return Err(missing(&args.record, "; nothing was changed"));
    }
    print_result(json, &result, format!("cancelled {}", readable(id.as_bytes())));
    Ok(())
}

fn missing(NamedRecord { named, id }: &NamedRecord, outcome: &str) -> Failure {
    let (id, stream) = (readable(id.as_bytes()), &named.stream);
    let message =
        format!("record {id} of stream {stream} was appended or cancelled, or never existed{outcome}");
    let list = command_line(&named.connection, &format!("delayed list {stream}"));
    Failure::new(Exit::NotFound, message).next(format!("see the waiting records with {list}"))
}
