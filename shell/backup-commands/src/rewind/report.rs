//! The output of a rewind: its differences, its plan, the skipped keys, and the commands that continue and undo it.

use base64::{Engine, prelude::BASE64_STANDARD};
use cli_support::{
    args::units::rfc3339,
    failure::note,
    output::{readable, readable_bytes, say, with_fields},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use quorate::api::{
    binary::Text,
    rewind::{KeyDifference, ValueSummary},
};
use serde_json::{Value, json};

use super::revisions::{ShardSpan, list};
use crate::args::Rewind;

/// The bytes of a prefix that a printed command encodes.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b':').remove(b'-');

/// The effect of a rewind on one key.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Create,
    Update,
    Delete,
    Skip(SkipReason),
}

/// Why a key is not rewound.
#[derive(Clone, Copy, Debug)]
pub enum SkipReason {
    LeaseEnded,
    ExpiryLost,
    Reserved,
    Paged,
    Changed,
}

impl Action {
    pub fn of(item: &KeyDifference, drop_leases: bool) -> Action {
        match (&item.earlier, &item.later) {
            _ if item.lease_ended && !item.expiry_lost && !drop_leases => {
                Action::Skip(SkipReason::LeaseEnded)
            }
            _ if item.paged => Action::Skip(SkipReason::Paged),
            _ if item.reserved => Action::Skip(SkipReason::Reserved),
            _ if item.expiry_lost && !drop_leases => Action::Skip(SkipReason::ExpiryLost),
            (None, _) => Action::Delete,
            (Some(_), None) => Action::Create,
            (Some(_), Some(_)) => Action::Update,
        }
    }
}

impl SkipReason {
    /// Whether the key has not expired, and yet no rewind can give it its earlier state.
    pub fn is_stranded(self) -> bool {
        matches!(self, SkipReason::ExpiryLost | SkipReason::Reserved | SkipReason::Paged)
    }

    /// The reason's name in JSON, and its text.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            SkipReason::LeaseEnded => ("lease_ended", "its lease or expiry has ended"),
            SkipReason::ExpiryLost => ("lease_ended", "its Redis expiry cannot be brought back"),
            SkipReason::Reserved => ("reserved", "nodes hold reservations of the counter"),
            SkipReason::Paged => ("paged", "a paged Redis collection or string has no history"),
            SkipReason::Changed => ("changed", "it changed after the differences were shown"),
        }
    }
}

/// The number of keys for each action.
#[derive(Default)]
pub struct Plan {
    create: u64,
    update: u64,
    delete: u64,
    skip: u64,
    /// The skipped keys whose leases have ended.
    lease_ended: u64,
    /// The skipped keys that are [stranded](SkipReason::is_stranded).
    pub stranded: u64,
}

impl Plan {
    pub fn count(&mut self, action: Action) {
        self.lease_ended +=
            u64::from(matches!(action, Action::Skip(SkipReason::LeaseEnded | SkipReason::ExpiryLost)));
        self.stranded += u64::from(matches!(action, Action::Skip(reason) if reason.is_stranded()));
        match action {
            Action::Create => self.create += 1,
            Action::Update => self.update += 1,
            Action::Delete => self.delete += 1,
            Action::Skip(_) => self.skip += 1,
        }
    }

    pub fn writes(&self) -> u64 {
        self.create + self.update + self.delete
    }

    pub fn only_deletes(&self) -> bool {
        self.delete > 0 && self.delete == self.writes()
    }

    pub fn keys(&self) -> u64 {
        self.writes() + self.skip
    }
}

/// The format of the output.
#[derive(Clone, Copy)]
pub struct Printer {
    pub json: bool,
    /// False for typed values, whose stored bytes mean nothing to a user.
    pub shows_values: bool,
}

impl Printer {
    pub fn difference(self, shard: usize, item: &KeyDifference, action: Action) {
        let (name, reason) = match action {
            Action::Create => ("create", None),
            Action::Update => ("update", None),
            Action::Delete => ("delete", None),
            Action::Skip(reason) => ("skip", Some(reason.words())),
        };
        if self.json {
            let event = json!({
                "event": "difference", "action": name, "reason": reason.map(|(name, _)| name), "shard": shard,
                "earlier": item.earlier, "later": item.later,
            });
            say!("{}", with_key(event, &item.key));
            return;
        }
        let change = match reason {
            Some((_, text)) => text.to_owned(),
            None => format!("{} -> {}", self.value(item.later.as_ref()), self.value(item.earlier.as_ref())),
        };
        say!("{name}\t{}\t{change}", readable(&item.key.0));
    }

    fn value(self, summary: Option<&ValueSummary>) -> String {
        let Some(summary) = summary else { return "(none)".to_owned() };
        match summary.value.as_ref().filter(|_| self.shows_values) {
            Some(value) => format!("\"{}\"", readable(&value.0)),
            None => format!("({})", readable_bytes(summary.value_bytes)),
        }
    }

    pub fn plan(self, plan: &Plan, spans: &[ShardSpan], resume: &str, undo: &str) {
        let &Plan { create, update, delete, skip, lease_ended, stranded } = plan;
        let (to, from) = (spans.iter().map(|span| span.to), spans.iter().map(ShardSpan::shown));
        let as_of = spans.iter().filter_map(|span| span.as_of_ms).min().map(rfc3339);
        if self.json {
            let (to, from): (Vec<u64>, Vec<u64>) = to.zip(from).unzip();
            let ambiguous = spans.iter().any(|span| span.is_ambiguous);
            let event = json!({
                "event": "plan", "create": create, "update": update, "delete": delete, "skip": skip, "to": to,
                "from": from, "as_of": as_of, "ambiguous": ambiguous, "resume": resume, "undo": undo,
                "stranded": stranded,
            });
            say!("{event}");
            return;
        }
        let time = as_of.map(|time| format!(" ({time})")).unwrap_or_default();
        let counts = match plan.keys() {
            0 => "no key differs".to_owned(),
            _ => format!("{create} to create, {update} to update, {delete} to delete, {skip} to skip"),
        };
        say!("from revision {} to revision {}{time}: {counts}", list(from), list(to));
        if stranded > 0 {
            note(&format!("{stranded} of the skipped keys may be live, so the rewind is incomplete"), None);
        }
        if lease_ended > 0 {
            note(
                &format!("{lease_ended} of the keys had leases that have ended, and are skipped"),
                Some("add --drop-leases to write these keys without a lease"),
            );
        }
    }

    pub fn skipped(self, key: &Text, reason: SkipReason) {
        let (name, text) = reason.words();
        if self.json {
            say!("{}", with_key(json!({"event": "skipped", "reason": name}), key));
        } else {
            say!("skipped\t{}\t{text}", readable(&key.0));
        }
    }
}

/// Adds a key as text, which is null unless the bytes are UTF-8, and in base64.
fn with_key(event: Value, Text(key): &Text) -> Value {
    with_fields(
        event,
        [("key", json!(std::str::from_utf8(key).ok())), ("key_base64", json!(BASE64_STANDARD.encode(key)))],
    )
}

/// The command that writes exactly the shown differences.
pub fn resume_command(args: &Rewind, spans: &[ShardSpan]) -> String {
    let (to, from) = (list(spans.iter().map(|span| span.to)), list(spans.iter().map(ShardSpan::shown)));
    let leases = if args.drop_leases { " --drop-leases" } else { "" };
    let undone = match args.undo_of.is_empty() {
        true => String::new(),
        false => format!(" --undo-of {}", list(args.undo_of.iter().copied())),
    };
    format!("{} --to-revision {to} --from-revision {from}{undone}{leases}", selection(args))
}

/// The command that returns the rewound keys to the shown state.
pub fn undo_command(args: &Rewind, spans: &[ShardSpan]) -> String {
    let (to, from) = (list(spans.iter().map(|span| span.to)), list(spans.iter().map(ShardSpan::shown)));
    format!("{} --to-revision {from} --undo-of {to}", selection(args))
}

/// The beginning of a command for the same keys of the same cluster.
fn selection(args: &Rewind) -> String {
    let connection = &args.connection;
    let mut line = "quorate rewind".to_owned();
    if !connection.is_default() {
        line += &option("--endpoints", &connection.endpoints.join(","));
    }
    let files = [
        ("--tls-ca", &connection.tls_ca),
        ("--tls-cert", &connection.tls_cert),
        ("--tls-key", &connection.tls_key),
        ("--token-file", &connection.credential.token_file),
        ("--login-password-file", &connection.credential.login_password_file),
    ];
    line.extend(connection.credential.login.as_ref().map(|user| option("--login", user)));
    for (flag, path) in files {
        line.extend(path.as_ref().map(|path| option(flag, &path.to_string_lossy())));
    }
    line += &option("--keyspace", &connection.keyspace);
    let prefix = percent_encode(&args.prefix_bytes(), ENCODED).to_string();
    line += &option("--prefix", &prefix);
    if prefix.contains('%') {
        line += " --percent";
    }
    line
}

/// A flag with its value as a shell reads it, after a space.
fn option(flag: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "/._:-,%".contains(char);
    match !value.is_empty() && value.chars().all(is_plain) {
        true => format!(" {flag}{separator}{value}"),
        false => format!(" {flag}{separator}'{}'", value.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_for_a_shell() {
        let quoted = ["a/b%00", "", "-x", "it's $HOME"].map(|value| option("--f", value));
        assert_eq!(quoted, [" --f a/b%00", " --f ''", " --f=-x", r" --f 'it'\''s $HOME'"]);
    }
}
