//! Provisional writes, outcomes and differences as text. Keys, values and clients' names are escaped.

use quorate::provisional::{Absent, Content, Difference, Found, Outcome, State, Write};
use serde_json::{Value, json};

use crate::output::readable;

pub use survey::words::{command, counted, nodes, time};

/// Number of bytes of a value that are shown.
const SHOWN_BYTES_MAX: usize = 60;

/// The name of an outcome, with its revision or reason.
pub fn outcome(outcome: &Outcome) -> String {
    let revision = outcome.revision.unwrap_or_default();
    match outcome.state {
        State::Pending => "pending: it waits for a majority".into(),
        State::Held => "held: it waits for a decision".into(),
        State::Applied => format!("applied at revision {revision}"),
        State::Merged => format!("merged at revision {revision}"),
        State::Repeated => format!("repeated: the same request was applied at revision {revision}"),
        State::Refused => format!("refused: {}", reason(outcome.reason.as_deref().unwrap_or_default())),
        State::Expired => "expired: its outcome is no longer kept".into(),
        State::Unknown => "unknown: the node has not received it".into(),
        _ => "in a state that only a newer release knows".into(),
    }
}

fn reason(word: &str) -> &str {
    match word {
        "changed" => "another writer changed the key",
        "after_refused" => "the previous provisional write to the key was not applied",
        "over_quota" => "it would exceed the quota",
        "below_minimum" => "the counter would fall below its minimum",
        "key_forgotten" => "it may repeat a request whose idempotency key has expired",
        "key_reused" => "its idempotency key belongs to another request",
        "invalid_operation" => "its operations are invalid for the current value",
        "declined" => "a client or an operator declined it",
        other => other,
    }
}

/// The change and the origin of a write.
pub fn write(write: &Write) -> String {
    let change = match &write.content {
        Content::Put { value } => excerpt(value, "\""),
        Content::Delete => "delete".into(),
        Content::Operate { operations } => typed(&json!(operations)),
        Content::Spend { amount } => format!("spend {amount}"),
        Content::Release { amount } => format!("release {amount}"),
        _ => "a change that only a newer release knows".into(),
    };
    let client = if write.client.is_empty() { String::new() } else { format!(", client {:?}", write.client) };
    format!("{change} by node {} at {}{client}", write.node, time(write.time_ms))
}

/// Three lines: the outcome, the provisional write, and the value that it found.
pub fn difference(difference: &Difference) -> String {
    let over = if difference.outcome.state == State::Applied { ", over another writer's change" } else { "" };
    format!(
        "{}  {}  {}{over}\n    provisional  {}\n    found        {}",
        difference.outcome.id,
        readable(&difference.write.key),
        outcome(&difference.outcome),
        write(&difference.write),
        difference.found.as_ref().map_or_else(|| "no key".into(), found),
    )
}

fn found(found: &Found) -> String {
    let value = match (found.bytes(), &found.value) {
        (Some(bytes), _) => excerpt(&bytes, "\""),
        (None, Some(value)) => typed(value),
        (None, None) => format!("a compacted value of {} bytes", found.value_bytes),
    };
    format!("{value} of revision {}", found.revision)
}

/// Describes an unreachable node, which may hold provisional writes that are not listed yet.
pub fn absent(absent: &Absent) -> String {
    let since = absent.since_ms.map(|at_ms| format!(" since {}", time(at_ms))).unwrap_or_default();
    format!("node {} has been unreachable{since}, and may hold provisional writes", absent.node)
}

fn typed(value: &Value) -> String {
    excerpt(value.to_string().as_bytes(), "")
}

fn excerpt(bytes: &[u8], quote: &str) -> String {
    let end = std::str::from_utf8(bytes)
        .map_or(bytes.len().min(SHOWN_BYTES_MAX), |text| text.floor_char_boundary(SHOWN_BYTES_MAX));
    let rest = if end < bytes.len() { format!("... ({} bytes)", bytes.len()) } else { String::new() };
    format!("{quote}{}{quote}{rest}", readable(&bytes[..end]))
}
