//! Commands that manage streams: `create`, `ensure`, `alter`, `show`, `list`, `delete` and `trim`.

use cli_support::{
    due_time::due_time,
    streams::{CommandKeyspace, all_pages, check_available},
};
use quorate::{Keyspace, streams::Contract};
use serde_json::{Value, json};

use crate::{
    args::{
        Connection, NamedStream,
        stream::{Alter, Create, Delete, Trim},
    },
    failure::{Failure, note},
    keyspaces::confirm,
    output::{self, print_result, readable, readable_bytes},
    provisional::words::counted,
};

pub async fn create(args: &Create, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let contract = args.fields.contract();
    let result = remote.change(stream.create(&contract)).await?;
    note_unused_retention(&contract, &result.stream.contract, json);
    let name = &result.stream.name;
    let text = match result.created {
        true => format!("created stream {name}"),
        false => format!("stream {name} already exists with an equal contract"),
    };
    print_result(json, &result, text);
    Ok(())
}

pub async fn ensure(args: &Create, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let contract = args.fields.contract();
    let result = remote.change(stream.ensure(&contract)).await?;
    note_unused_retention(&contract, &result.stream.contract, json);
    let (name, version) = (&result.stream.name, result.stream.version);
    let text = match result.created {
        true => format!("created stream {name}"),
        false => format!("stream {name} has these settings, in contract version {version}"),
    };
    print_result(json, &result, text);
    Ok(())
}

pub async fn alter(args: &Alter, json: bool) -> Result<(), Failure> {
    let changes = args.fields.contract();
    if changes == Contract::new() {
        return Err(Failure::usage("no change is given").next("`quorate stream alter --help` shows examples"));
    }
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let names_groups = !changes.get("groups").is_null() && !json;
    let before = if names_groups { remote.read(stream.describe().partial()).await.ok() } else { None };
    let result = remote.change(stream.alter(&changes, args.if_version)).await?;
    if let Some(before) = before {
        note_dropped_groups(&before.stream.contract, &result.stream.contract);
    }
    note_unused_retention(&changes, &result.stream.contract, json);
    let text = format!("altered stream {}, contract version {}", result.stream.name, result.stream.version);
    print_result(json, &result, text);
    Ok(())
}

pub async fn show(args: &NamedStream, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(args)?;
    let state = remote.read(stream.describe().partial()).await?;
    let mut text = format!("stream {}, contract version {}\n\n", state.stream.name, state.stream.version);
    for (field, value) in state.stream.contract.fields() {
        let shown = match (field, value) {
            ("ack", Value::Null) => "the keyspace's, at least quorum".to_owned(),
            ("attempts_max", Value::Null) => "100 for jobs, none for ordered groups".to_owned(),
            ("segment_s", Value::Null) => "automatic".to_owned(),
            _ => setting(value),
        };
        text += &format!("  {field:<22} {shown}\n");
    }
    if let Some(delayed) = state.delayed {
        let next =
            delayed.next_ms.map(|at_ms| format!("; the first of these is due at {}", due_time(at_ms, None)));
        let (records, schedules) =
            (counted(delayed.records, "delayed record"), counted(delayed.schedules, "schedule"));
        text += &format!("\n{schedules}, {records}{}\n", next.unwrap_or_default());
    }
    let rows = state.partitions.iter().map(|bounds| {
        let [start, stable, end] =
            [bounds.start, bounds.stable, bounds.high_watermark].map(|at| at.to_string());
        [bounds.partition.to_string(), start, stable, end, readable_bytes(bounds.bytes)]
    });
    let table = output::table(["PARTITION", "START", "STABLE", "END", "SIZE"], rows);
    print_result(json, &state, format!("{text}\n{table}"));
    check_available(&state.unavailable)
}

pub async fn list(connection: &Connection, json: bool) -> Result<(), Failure> {
    let streams = all_pages(&CommandKeyspace::of(connection)?.keyspace, Keyspace::streams).await?;
    let rows = streams.iter().map(|stream| {
        let field = |name| setting(stream.contract.get(name));
        [stream.name.clone(), field("partitions"), field("delivery"), field("cleanup"), field("retention_s")]
    });
    let table = output::table(["NAME", "PARTITIONS", "DELIVERY", "CLEANUP", "RETENTION S"], rows);
    print_result(json, &json!({"streams": streams}), table);
    Ok(())
}

pub async fn delete(args: &Delete, json: bool) -> Result<(), Failure> {
    let name = &args.named.stream;
    if !args.yes {
        confirm("stream", name, "records")?;
    }
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let result = remote.change(stream.delete(args.if_version)).await?;
    print_result(json, &result, format!("deleted stream {name} with all its records"));
    Ok(())
}

pub async fn trim(args: &Trim, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let partition = remote.one_partition(&stream, args.partition).await?;
    let result = remote.change(stream.trim(partition, args.before)).await?;
    print_result(json, &result, format!("partition {partition} starts at offset {}", result.start));
    Ok(())
}

fn note_dropped_groups(before: &Contract, after: &Contract) {
    let groups = |contract: &Contract| contract.get("groups").as_array().cloned().unwrap_or_default();
    let kept = groups(after);
    for group in groups(before).iter().filter(|group| !kept.contains(group)) {
        note(
            &format!("the stream no longer keeps its unfinished jobs for the group {group}"),
            Some("if that is a mistake, name the group in --groups again"),
        );
    }
}

/// Warns if the command gives a retention that the resulting contract does not apply.
fn note_unused_retention(given: &Contract, contract: &Contract, json: bool) {
    let is_given = ["retention_s", "retention_bytes"].iter().any(|field| !given.get(field).is_null());
    let deletes = contract.get("cleanup").as_array().into_iter().flatten().any(|rule| rule == "delete");
    if is_given && !deletes && !json {
        note("the retention has no effect", Some("add `delete` to --cleanup with `quorate stream alter`"));
    }
}

/// The value of a contract's field, as the flags spell it.
fn setting(value: &Value) -> String {
    let parts = match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![readable(text.as_bytes())],
        Value::Array(items) => items.iter().map(setting).collect(),
        Value::Object(hints) => hints
            .iter()
            .map(|(name, hint)| format!("{}={}", readable(name.as_bytes()), setting(hint)))
            .collect(),
        other => vec![other.to_string()],
    };
    if parts.is_empty() { "none".to_owned() } else { parts.join(",") }
}
