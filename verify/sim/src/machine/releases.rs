//! Clusters with nodes of two releases, and an operator who upgrades and downgrades them. One release knows only
//! the first cluster version, the other knows all.
//!
//! `nothing_above_cluster_version`: no node writes an entry or a state file that the first version lacks before the
//! cluster's version is raised, and it is raised only after every member has run a release that knows it. A node that
//! is downgraded at that moment stops, and its operator installs the newer release again.

use storage::Format;
use types::{GroupId, NodeId, WriteBatch, versions};

use crate::{
    faults::End,
    world::{World, failure::Violation, plan::MS},
};

/// Number of seconds for which all nodes must run the newer release before the upgrade is finalized.
pub const FINALIZE_AFTER_S: u64 = 4;

/// Formats of log entries in the first version: each kind of entry with the fields of its body. These formats never
/// change.
const FIRST_VERSION: [(u8, &[u32]); 11] = [
    (1, &[1, 2, 3, 4, 5]),
    (2, &[1, 2, 3]),
    (32, &[1, 2, 3, 4, 7, 8, 9, 12]),
    (40, &[1, 2]),
    (41, &[1]),
    (48, &[1, 2, 3]),
    (49, &[1]),
    (50, &[1, 2, 3]),
    (51, &[1, 2, 3]),
    (52, &[1, 2, 3]),
    (60, &[1, 2, 3, 4]),
];
/// Kind of a transaction. Its body is a sequence of messages, not one message.
const TXN: u8 = 16;
/// Kind of a command with options. The command is the first field of the body.
const ENTRY: u8 = 32;

/// The release installed on a machine.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The newest cluster version that the release knows.
    pub newest: u32,
    /// Whether the machine ever had the newest release.
    had_newest: bool,
}

impl Release {
    /// Returns the release of a machine that begins with this version.
    pub fn new(newest: u32) -> Release {
        Release { newest, had_newest: newest == versions::NEWEST }
    }
}

impl World {
    /// Installs the other release on a machine and starts its node again. Returns whether the release changed.
    pub(crate) fn change_release(&mut self, node: NodeId) -> bool {
        let back = self.version == versions::FIRST && self.dice.chance(350);
        let release = &mut self.hosts[node.0 as usize].release;
        let newest = if back { versions::FIRST } else { versions::NEWEST };
        if release.newest == newest {
            return false;
        }
        release.newest = newest;
        release.had_newest = true;
        self.counts.add(if back { "releases_gone_back" } else { "releases_upgraded" }, 1);
        self.end_and_restart(node, End::Kill);
        true
    }

    /// Installs the newer release on all machines.
    pub(crate) fn upgrade_all(&mut self) {
        for number in 0..self.hosts.len() {
            if self.hosts[number].release.newest != versions::NEWEST {
                self.hosts[number].release = Release::new(versions::NEWEST);
                self.end(NodeId(number as u64), End::Kill);
            }
        }
    }

    /// Checks the cluster version that a node knows after a poll. The node may be the first with a higher version.
    pub(crate) fn check_version(&mut self, node: NodeId) -> Result<(), Violation> {
        let process = self.hosts[node.0 as usize].process.as_ref();
        let Some(process) = process else { return Ok(()) };
        let (version, format) = (process.node.cluster_version(), process.node.state_format());
        if version > self.version {
            self.raised(version)?;
        }
        if format > Format::First && self.version == versions::FIRST {
            return Err(broken(format!("node {node} has a state file of format {format:?} under version 1")));
        }
        Ok(())
    }

    fn raised(&mut self, version: u32) -> Result<(), Violation> {
        self.version = version;
        let unasked = self.hosts.iter().find(|host| !host.release.had_newest);
        match unasked {
            Some(host) => {
                Err(broken(format!("version {version}, and node {} has {:?}", host.id, host.release)))
            }
            None => Ok(()),
        }
    }

    /// Handles a node that stopped because its release does not know the cluster version: the operator installs the
    /// newer release again.
    pub(crate) fn on_too_old(&mut self, node: NodeId) -> Result<(), Violation> {
        if self.version < versions::NEWEST {
            self.raised(versions::NEWEST)?;
        }
        self.counts.add("releases_too_old", 1);
        self.hosts[node.0 as usize].release = Release::new(versions::NEWEST);
        self.end(node, End::Kill);
        self.start_later(node, 100 * MS);
        Ok(())
    }

    /// Checks that a batch for a node's log contains only entries that every member's release can read.
    pub(crate) fn check_formats(&self, node: NodeId, batch: &WriteBatch) -> Result<(), Violation> {
        let Some(process) =
            self.hosts[node.0 as usize].process.as_ref().filter(|_| self.version == versions::FIRST)
        else {
            return Ok(());
        };
        for write in batch.groups.iter().filter(|write| process.node.raft(write.group).is_some()) {
            if let Some(entry) = write.entries.iter().find(|entry| !is_of_first_version(&entry.data)) {
                let (group, index): (GroupId, u64) = (write.group, entry.index);
                return Err(broken(format!(
                    "node {node} writes group {group} entry {index} under version 1"
                )));
            }
        }
        Ok(())
    }
}

fn broken(message: String) -> Violation {
    Violation::safety("nothing_above_cluster_version", message)
}

/// Whether a release that only knows the first version can read a log entry.
fn is_of_first_version(data: &[u8]) -> bool {
    let [1, kind, body @ ..] = data else { return data.is_empty() };
    if *kind == TXN {
        return true;
    }
    let Some((_, known)) = FIRST_VERSION.iter().find(|(known, _)| known == kind) else { return false };
    let Some(fields) = fields(body) else { return false };
    let command =
        |(number, bytes): &(u32, &[u8])| *kind != ENTRY || *number != 1 || is_of_first_version(bytes);
    fields.iter().all(|field| known.contains(&field.0) && command(field))
}

/// Splits a Protocol Buffers message into its fields, with the bytes of fields that have a length. `None` if the
/// message is malformed.
pub(crate) fn fields(mut body: &[u8]) -> Option<Vec<(u32, &[u8])>> {
    let mut found = Vec::new();
    while !body.is_empty() {
        let key = varint(&mut body)?;
        let bytes = match key & 7 {
            0 => varint(&mut body).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(varint(&mut body)?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (value, rest) = body.split_at_checked(bytes)?;
        found.push((u32::try_from(key >> 3).ok()?, value));
        body = rest;
    }
    Some(found)
}

fn varint(body: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = body.split_first()?;
        *body = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use keyspace::{Command, Expect, IdempotencyKey, IdempotencyTerms, Terms, entry::encode_entry};

    use super::is_of_first_version;

    #[test]
    fn entries_of_the_first_version_are_distinguished_from_later_ones() {
        let put = Command::Put { key: b"k".into(), value: vec![7; 300], expect: Expect::Absent, lease: None };
        let key = IdempotencyKey::new(b"once".into()).expect("it is short");
        let once = IdempotencyTerms { key, elapsed_ms: 1, ttl_ms: 2, keys_max: 3 };
        for terms in [Terms::default(), once.into()] {
            let mut entry = encode_entry(&terms, &put);
            assert!(is_of_first_version(&entry));
            entry.extend([0x7a, 0]);
            assert!(!is_of_first_version(&entry), "it has a field 15");
        }
        assert!(is_of_first_version(&[]) && !is_of_first_version(&[1, 56]) && !is_of_first_version(&[2, 1]));
    }
}
