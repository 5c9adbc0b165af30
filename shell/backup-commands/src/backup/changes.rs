//! The changes of a restore to contracts and users, and the protections that its data loses.

use backups::plan::replaced_contract;
use cli_support::failure::{Failure, note};
use quorate::streams::Contract as StreamContract;

/// The sentences so far. As text, each is printed at once, since a later run would not find the change again.
pub struct Changes {
    lines: Vec<String>,
    json: bool,
}

impl Changes {
    pub fn new(json: bool) -> Changes {
        Changes { lines: Vec::new(), json }
    }

    pub fn lines(&self) -> &[String] {
        &self.lines
    }

    pub fn add(&mut self, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            if !self.json {
                note(&line, None);
            }
            self.lines.push(line);
        }
    }

    /// Prints a sentence about a state that lasts only while the restore runs. JSON has no such sentences.
    pub fn announce(&self, line: &str) {
        if !self.json {
            note(line, None);
        }
    }

    /// Adds the sentences that were not printed to a failure.
    pub fn added_to(&self, mut failure: Failure) -> Failure {
        if self.json {
            failure.message.extend(self.lines.iter().flat_map(|line| ["\n  ", line]));
        }
        failure
    }
}

/// Describes the change of a stream's contract to `saved`, which is JSON. The nodes reject an invalid contract.
pub fn of_stream(keyspace: &str, stream: &str, old: &StreamContract, saved: &str) -> Option<String> {
    let mut saved: StreamContract = serde_json::from_str(saved).ok()?;
    // A backup has the field `spread` and the backoffs as hints.
    let mut hints = saved.get("hints").as_object().cloned().unwrap_or_default();
    if let Some(hint) = hints.remove(stream::SPREAD) {
        saved = saved.spread(hint == "true");
    }
    for (field, hint) in stream::BACKOFF_FIELDS {
        saved = saved.set(field, hints.remove(hint).and_then(|ms| ms.as_str()?.parse::<u64>().ok()));
    }
    hints.remove(stream::HAD_GROUPS);
    let saved = saved.set("hints", hints);
    let differing = saved.fields().filter(|(field, value)| old.get(field) != *value);
    let fields: Vec<_> =
        differing.map(|(field, value)| format!("{field}: {} -> {value}", old.get(field))).collect();
    replaced_contract(&format!("stream {stream} of keyspace {keyspace}"), &fields)
}
