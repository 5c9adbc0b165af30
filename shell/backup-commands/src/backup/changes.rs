//! The changes of a restore to contracts and users, and the protections that its data loses.

use backup::KeyspaceContent;
use cli_support::failure::{Failure, note};
use quorate::streams::Contract as StreamContract;
use types::Contract;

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

/// Describes a keyspace's resolved contract after the restore, compared with its `old` contract and with the backup.
pub fn of_keyspace(name: &str, old: Option<Contract>, saved: &KeyspaceContent, new: Contract) -> Vec<String> {
    let fields = old.map(|old| old.differences(&new)).unwrap_or_default();
    let mut lines = Vec::from_iter(replaced_contract(&format!("keyspace {name}"), &fields));
    if let (Some(before), Some(after)) = (saved.contract.resolved(saved.nodes).replicas, new.replicas)
        && after < before
    {
        lines.push(format!("keyspace {name} has fewer replicas than in the backup: {before} -> {after}"));
    }
    if saved.contract.is_placed() && !new.is_placed() {
        lines.push(format!(
            "keyspace {name} is no longer balanced, since the cluster is too small; after adding nodes, run \
             `quorate keyspace place {name}`"
        ));
    }
    lines
}

/// Describes the change of a stream's contract to `saved`, which is JSON. The nodes reject an invalid contract.
pub fn of_stream(keyspace: &str, stream: &str, old: &StreamContract, saved: &str) -> Option<String> {
    let mut saved: StreamContract = serde_json::from_str(saved).ok()?;
    // A backup has the field `spread` as a hint.
    let mut hints = saved.get("hints").as_object().cloned().unwrap_or_default();
    if let Some(hint) = hints.remove(stream::SPREAD) {
        saved = saved.set("hints", hints).spread(hint == "true");
    }
    let differing = saved.fields().filter(|(field, value)| old.get(field) != *value);
    let fields: Vec<_> =
        differing.map(|(field, value)| format!("{field}: {} -> {value}", old.get(field))).collect();
    replaced_contract(&format!("stream {stream} of keyspace {keyspace}"), &fields)
}

fn replaced_contract(subject: &str, fields: &[String]) -> Option<String> {
    (!fields.is_empty()).then(|| format!("{subject} gets the backup's contract: {}", fields.join(", ")))
}
