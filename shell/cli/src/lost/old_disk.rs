//! `quorate lost-writes --data-dir`: the writes that a recovery has lost, from the disk of a removed node.

use std::{
    io::{self, Write},
    path::Path,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use keyspace::{Command, provisional::ProvisionalCommand};
use offline::{Loss, OfflineError, Plan, RecoveryError, StoppedCopy};
use quorate::wire::encode;
use serde_json::{Value, json};
use survey::words::counted;

use crate::{
    failure::{Failure, note},
    output::{escaped, readable, tell, with_fields},
    progress::Progress,
    recover,
};

/// Number of bytes of output that are written at once.
const WRITTEN_AT_ONCE: usize = 64 * 1024;

const WANTED_PLAN: &str = "the unchanged file RECOVERY-PLAN-N.json from the data directory of a survivor";

/// Lists the losses of all keyspaces, or `only` of one.
pub(super) fn list(data_dir: &Path, plan_file: &Path, only: Option<&str>, json: bool) -> Result<(), Failure> {
    let plan: Plan = recover::read(plan_file, WANTED_PLAN)?;
    if !json {
        tell!("reading {}", data_dir.display());
    }
    let disk = StoppedCopy::open(data_dir).map_err(|error| unopened(data_dir, &error))?;
    // An empty list for a misspelled name would suggest that nothing was lost.
    if let Some(only) = only
        && plan.keyspaces.iter().all(|planned| planned.name != only)
        && disk.keyspaces().iter().all(|own| own.name != only)
    {
        return Err(Failure::usage(format!("neither the disk nor the plan has a keyspace {only:?}"))
            .next("correct the name, or omit it to list all keyspaces"));
    }
    let progress = Progress::counting("listing", "lost writes", None, json);
    let mut list = LossList { json, progress, unwritten: String::new(), counts: Counts::default() };
    let mut written = Ok(());
    let visited = disk.visit_losses(&plan, &mut |keyspace, shard, loss| {
        if only.is_none_or(|only| only == keyspace) {
            written = list.add(keyspace, shard, &loss);
        }
        written.is_ok()
    });
    list.progress.finish();
    written?;
    list.flush()?;
    visited.map_err(|error| unlisted(data_dir, &error))?;
    Ok(list.finish(disk.node().0)?)
}

fn unopened(data_dir: &Path, error: &OfflineError) -> Failure {
    let next_step = match error {
        OfflineError::DataDir(_) => {
            Some("name the directory of a stopped node that the recovery has removed")
        }
        error => error.next_step(),
    };
    let message = format!("{}: {error}", data_dir.display());
    Failure { next_step: next_step.map(str::to_owned), ..Failure::error(message) }
}

fn unlisted(data_dir: &Path, error: &RecoveryError) -> Failure {
    let (effect, next_step) = match error {
        RecoveryError::Disk(_) => ("the list is incomplete", "use the disk of another lost node".to_owned()),
        RecoveryError::NotLost(_)
        | RecoveryError::OtherRecovery(_)
        | RecoveryError::OtherCluster(..)
        | RecoveryError::Format(_) => ("nothing was listed", error.next_step().to_owned()),
        _ => ("nothing was listed", format!("give {WANTED_PLAN}")),
    };
    Failure::error(format!("{}: {error}; {effect}", data_dir.display())).next(next_step)
}

#[derive(Clone, Copy, Default)]
struct Counts {
    keys: u64,
    records: u64,
    provisional: u64,
    notes: u64,
}

/// The output of the command.
struct LossList {
    json: bool,
    progress: Progress,
    /// Whole lines for standard output.
    unwritten: String,
    counts: Counts,
}

impl LossList {
    fn add(&mut self, keyspace: &str, shard: u32, loss: &Loss) -> io::Result<()> {
        *match loss {
            Loss::Key { .. } => &mut self.counts.keys,
            Loss::Record { .. } => &mut self.counts.records,
            Loss::Provisional { .. } => &mut self.counts.provisional,
            Loss::Note(_) => &mut self.counts.notes,
        } += 1;
        let line = match loss {
            _ if self.json => {
                with_fields(document(loss), [("keyspace", json!(keyspace)), ("shard", json!(shard))])
                    .to_string()
            }
            Loss::Note(text) => {
                self.flush()?;
                self.progress.suspend(|| note(&format!("{keyspace}, shard {shard}: {text}"), None));
                return Ok(());
            }
            _ => format!("{keyspace}  shard {shard}  {}", describe(loss)),
        };
        self.progress.add_path();
        self.unwritten.extend([&*escaped(&line), "\n"]);
        if self.unwritten.len() < WRITTEN_AT_ONCE { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> io::Result<()> {
        let (lines, mut result) = (std::mem::take(&mut self.unwritten), Ok(()));
        self.progress.suspend(|| result = io::stdout().lock().write_all(lines.as_bytes()));
        result
    }

    fn finish(self, node: u64) -> io::Result<()> {
        let Counts { keys, records, provisional, notes } = self.counts;
        if self.json {
            let counts = json!({
                "kind": "counts",
                "node": node,
                "keys": keys,
                "records": records,
                "provisional": provisional,
                "notes": notes,
            });
            return writeln!(io::stdout().lock(), "{counts}");
        }
        let limits =
            if notes > 0 { format!("; see {} above", counted(notes, "note")) } else { String::new() };
        tell!(
            "lost on the disk of node {node}: {}, {}, {}{limits}",
            counted(keys, "key change"),
            counted(records, "record"),
            counted(provisional, "provisional write")
        );
        Ok(())
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", readable(bytes))
}

fn describe(loss: &Loss) -> String {
    match loss {
        Loss::Key { key, revision, value: Some(value) } => {
            format!("revision {revision}  put {} = {}", readable(key), quoted(value))
        }
        Loss::Key { key, revision, value: None } => format!("revision {revision}  delete {}", readable(key)),
        Loss::Record { at, record } => {
            let key = record.key.as_ref().map(|key| format!("{} = ", readable(key))).unwrap_or_default();
            let value = record.value.as_deref().map_or_else(|| "a tombstone".to_owned(), quoted);
            let (stream, partition) = (readable(at.stream.as_bytes()), at.partition);
            format!("stream {stream}  partition {partition}  offset {}  append {key}{value}", record.offset)
        }
        Loss::Provisional { key, command } => {
            let (operation, argument) = change_of(command);
            let argument = argument.map(|bytes| format!(" = {}", quoted(&bytes))).unwrap_or_default();
            format!("provisional  {operation} {}{argument}", readable(key))
        }
        Loss::Note(text) => text.clone(),
    }
}

/// The name of a provisional write's operation, with its value, its amount, or its operations as JSON.
fn change_of(command: &Command) -> (&'static str, Option<Vec<u8>>) {
    match command {
        Command::Put { value, .. } => ("put", Some(value.clone())),
        Command::Operate { operations, .. } => {
            let operations = Value::from_iter(operations.iter().map(server::operation_json));
            ("operate", Some(operations.to_string().into_bytes()))
        }
        Command::Provisional(ProvisionalCommand::Spend { amount, .. }) => {
            ("spend", Some(amount.to_string().into_bytes()))
        }
        Command::Provisional(_) => ("release", None),
        _ => ("delete", None),
    }
}

fn document(loss: &Loss) -> Value {
    let base64 = |bytes: Option<&[u8]>| json!(bytes.map(|bytes| BASE64_STANDARD.encode(bytes)));
    let with_content = |fields: Value, key: Option<&[u8]>, value: Option<&[u8]>| {
        let text = value.and_then(|value| std::str::from_utf8(value).ok());
        let key_fields = [("key", json!(key.map(encode))), ("key_base64", base64(key))];
        with_fields(
            with_fields(fields, key_fields),
            [("value", json!(text)), ("value_base64", base64(value))],
        )
    };
    match loss {
        Loss::Key { key, revision, value } => {
            let operation = if value.is_some() { "put" } else { "delete" };
            let fields = json!({"kind": "key", "operation": operation, "revision": revision});
            with_content(fields, Some(key), value.as_deref())
        }
        Loss::Record { at, record } => {
            let headers = record.headers.iter().map(
                |(name, value)| json!({"name_base64": base64(Some(name)), "value_base64": base64(value.as_deref())}),
            );
            let fields = json!({
                "kind": "record",
                "stream": at.stream,
                "partition": at.partition,
                "offset": record.offset,
                "timestamp_ms": record.timestamp_ms,
                "headers": Vec::from_iter(headers),
            });
            with_content(fields, record.key.as_deref(), record.value.as_deref())
        }
        Loss::Provisional { key, command } => {
            let (operation, argument) = change_of(command);
            with_content(
                json!({"kind": "provisional", "operation": operation}),
                Some(key),
                argument.as_deref(),
            )
        }
        Loss::Note(text) => json!({"kind": "note", "note": text}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keys_and_values_are_escaped_in_text_and_exact_in_json() {
        let loss = Loss::Key { key: b"a\nb".to_vec(), revision: 7, value: Some(vec![0xff]) };
        assert_eq!(describe(&loss), r#"revision 7  put a\x0ab = "\xff""#);
        let document = document(&loss);
        assert_eq!((&document["key"], &document["key_base64"]), (&json!("a%0Ab"), &json!("YQpi")));
        assert_eq!((&document["value"], &document["value_base64"]), (&Value::Null, &json!("/w==")));
    }

    #[test]
    fn a_deletion_differs_from_an_empty_value() {
        let loss = |value| Loss::Key { key: b"a".to_vec(), revision: 7, value };
        assert_eq!(describe(&loss(None)), "revision 7  delete a");
        assert_eq!(document(&loss(None))["operation"], "delete");
        assert_eq!(document(&loss(Some(Vec::new())))["value"], "");
    }
}
