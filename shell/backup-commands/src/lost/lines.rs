//! The lines of an old disk's list of losses, as text and as JSON.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use cli_support::output::{readable, with_fields};
use gateway::value_json;
use keyspace::{Command, provisional::ProvisionalCommand};
use offline::{Doubt, Loss, LostKey};
use quorate::wire::encode;
use serde::Serialize;
use serde_json::{Value, json};
use types::{contract::Values, limits::RUN_KEY_PREFIX};

use super::{decoded::Decoded, users};

/// Version of the JSON, which its last line states. The lists of release 0.6.0 state none.
pub(super) const FORMAT: u32 = 2;

/// The kind of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Key,
    Record,
    Delayed,
    Setting,
    Provisional,
    Note,
}

/// A line without its shard.
pub(super) struct Line {
    pub kind: Kind,
    pub text: String,
    pub fields: Value,
}

impl Line {
    /// The lines for a loss in a keyspace with this kind of values. Only a fact can have several.
    pub fn of(loss: &Loss, values: Values) -> Vec<Line> {
        let (lines, doubt) = match loss {
            Loss::Key(lost) => (vec![Line::of_key(lost, values)], lost.doubt),
            Loss::Record { at, stream_id, record, doubt } => {
                let fields = json!({"offset": record.offset, "timestamp_ms": record.timestamp_ms});
                let line = Line { kind: Kind::Record, text: format!("offset {}", record.offset), fields };
                let line = line.appending(record.key.as_deref(), record.value.as_deref(), &record.headers);
                (vec![line.in_partition(&at.stream, *stream_id, at.partition)], *doubt)
            }
            Loss::Delayed { delayed, partition_end, doubt } => {
                let (at, record) = (&delayed.at, &delayed.record);
                let fields = json!({
                    "number": delayed.number,
                    "deliver_at_ms": delayed.due_wall_ms,
                    "partition_end": partition_end,
                    "timestamp_ms": record.timestamp_ms,
                });
                let line =
                    Line { kind: Kind::Delayed, text: format!("due at {} ms", delayed.due_wall_ms), fields };
                let line = line.appending(record.key.as_deref(), record.value.as_deref(), &record.headers);
                (vec![line.in_partition(&at.stream, delayed.stream_id, at.partition)], *doubt)
            }
            Loss::Setting { subject, value, doubt } => {
                (vec![Line::of_setting(json!(subject), value.clone())], *doubt)
            }
            Loss::Fact { name, kept, value, doubt } => (users::lines(name, kept.as_deref(), value), *doubt),
            Loss::Provisional { key, command } => (vec![Line::of_provisional(key, command)], None),
            Loss::Note(text) => (vec![Line::of_note(text)], None),
        };
        lines.into_iter().map(|line| line.with_doubt(doubt)).collect()
    }

    pub fn of_note(text: &str) -> Line {
        Line { kind: Kind::Note, text: text.to_owned(), fields: json!({"note": text}) }
    }

    /// `subject` is an object with the field `subject`, and with the fields that name the changed thing.
    pub fn of_setting(subject: Value, value: Option<Value>) -> Line {
        let names = ["group", "stream", "partition", "lease", "name"].into_iter().filter_map(|field| {
            let name = subject.get(field)?;
            Some(if subject["subject"] == field || field == "name" {
                format!(" {name}")
            } else {
                format!("  {field} {name}")
            })
        });
        let name = subject["subject"].as_str().unwrap_or_default().to_owned() + &names.collect::<String>();
        let (operation, text) = match &value {
            Some(value) => ("set", format!("set {name} = {value}")),
            None => ("remove", format!("remove {name}")),
        };
        let fields = with_fields(subject, [("operation", json!(operation)), ("decoded", json!(value))]);
        Line { kind: Kind::Setting, text, fields }
    }

    fn of_key(lost: &LostKey, values: Values) -> Line {
        let LostKey { key, revision, value, expires_ms, lease, existed, recovered_revision, .. } = lost;
        let decoded = Decoded::of(lost, values);
        let operation = if value.is_some() { "put" } else { "delete" };
        let mut text = format!("revision {revision}  {operation} {}", readable(key));
        text.extend(match &decoded {
            Some(Decoded { kind, value }) => Some(format!(" = {kind} {value}")),
            None => value.as_deref().map(|value| format!(" = {}", quoted(value))),
        });
        if key.starts_with(&RUN_KEY_PREFIX) {
            text.push_str("  (part of a run of a durable function)");
        }
        text.extend(expires_ms.map(|at_ms| format!("  expires at {at_ms} ms")));
        text.extend(lease.map(|lease| format!("  lease {lease}")));
        let fields = json!({
            "operation": operation,
            "revision": revision,
            "decoded": decoded,
            "dump_base64": base64(lost.pages.as_ref().map(|pages| &pages.dump[..])),
            "expires_ms": expires_ms,
            "lease": lease.map(|lease| lease.to_string()),
            "existed": existed,
            "recovered_revision": recovered_revision,
            "finished_hash": lost.finished_hash.map(|hash| format!("{hash:x}")),
        });
        Line { kind: Kind::Key, text, fields: with_content(fields, Some(key), value.as_deref()) }
    }

    fn of_provisional(key: &[u8], command: &Command) -> Line {
        let (operation, argument) = change_of(command);
        let mut text = format!("provisional  {operation} {}", readable(key));
        text.extend(argument.as_deref().map(|bytes| format!(" = {}", quoted(bytes))));
        let fields = with_content(json!({"operation": operation}), Some(key), argument.as_deref());
        Line { kind: Kind::Provisional, text, fields }
    }

    fn appending(self, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(Bytes, Option<Bytes>)]) -> Line {
        let shown_key = key.map(|key| format!("{} = ", readable(key))).unwrap_or_default();
        let shown_value = value.map_or_else(|| "a tombstone".to_owned(), quoted);
        let headers = headers.iter().map(
            |(name, value)| json!({"name_base64": base64(Some(name)), "value_base64": base64(value.as_deref())}),
        );
        let fields = with_content(with_fields(self.fields, [("headers", headers.collect())]), key, value);
        Line { text: format!("{}  append {shown_key}{shown_value}", self.text), fields, ..self }
    }

    fn in_partition(self, stream: &str, id: u64, partition: u32) -> Line {
        let text = format!("stream {}  partition {partition}  {}", readable(stream.as_bytes()), self.text);
        let place = [("stream", json!(stream)), ("stream_id", json!(id)), ("partition", json!(partition))];
        Line { text, fields: with_fields(self.fields, place), ..self }
    }

    fn with_doubt(self, doubt: Option<Doubt>) -> Line {
        let Some(doubt) = doubt else { return self };
        let text = format!("{}  ({})", self.text, doubt_text(doubt));
        Line { text, fields: with_fields(self.fields, [("doubt", json!(doubt))]), ..self }
    }
}

pub(super) fn doubt_text(doubt: Doubt) -> &'static str {
    match doubt {
        Doubt::Kept => "may have been kept",
        Doubt::Uncommitted => "may never have been committed",
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", readable(bytes))
}

fn base64(bytes: Option<&[u8]>) -> Value {
    json!(bytes.map(|bytes| BASE64_STANDARD.encode(bytes)))
}

fn with_content(fields: Value, key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
    let text = value.and_then(|value| std::str::from_utf8(value).ok());
    let key_fields = [("key", json!(key.map(encode))), ("key_base64", base64(key))];
    with_fields(with_fields(fields, key_fields), [("value", json!(text)), ("value_base64", base64(value))])
}

/// The name of a provisional write's operation, with its value, its amount, or its operations as JSON.
fn change_of(command: &Command) -> (&'static str, Option<Vec<u8>>) {
    match command {
        Command::Put { value, .. } => ("put", Some(value.clone())),
        Command::Operate { operations, .. } => {
            let operations = Value::from_iter(operations.iter().map(value_json::operation));
            ("operate", Some(operations.to_string().into_bytes()))
        }
        Command::Provisional(ProvisionalCommand::Spend { amount, .. }) => {
            ("spend", Some(amount.to_string().into_bytes()))
        }
        Command::Provisional(_) => ("release", None),
        _ => ("delete", None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: &[u8], value: Option<Vec<u8>>) -> Line {
        Line::of_key(
            &LostKey { key: key.to_vec(), revision: 7, value, ..LostKey::default() },
            Values::Register,
        )
    }

    #[test]
    fn binary_keys_and_values_are_escaped_in_text_and_exact_in_json() {
        let Line { text, fields, .. } = line(b"a\nb", Some(vec![0xff]));
        assert_eq!(text, r#"revision 7  put a\x0ab = "\xff""#);
        assert_eq!((&fields["key"], &fields["key_base64"]), (&json!("a%0Ab"), &json!("YQpi")));
        assert_eq!((&fields["value"], &fields["value_base64"]), (&Value::Null, &json!("/w==")));
    }

    #[test]
    fn a_deletion_differs_from_an_empty_value() {
        assert_eq!(line(b"a", None).text, "revision 7  delete a");
        assert_eq!(line(b"a", None).fields["operation"], "delete");
        assert_eq!(line(b"a", Some(Vec::new())).fields["value"], "");
    }
}
