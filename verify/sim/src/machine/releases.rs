//! Clusters with nodes of two releases, and an operator who upgrades and downgrades them. The older release is one of
//! [`versions::RELEASES`], and the newer release knows all cluster versions.
//!
//! `nothing_above_cluster_version`: no node writes an entry or a state file that the cluster's version lacks, and the
//! version is raised only after every member has run a release that knows it. A node that is downgraded at that moment
//! stops, and its operator installs the newer release again.

use keyspace::entry::decode_entry;
use storage::Format;
use types::{GroupId, NodeId, WriteBatch, topology::NodeState, versions};

use crate::{
    faults::End,
    world::{World, dice::Dice, failure::Violation, plan::MS},
};

/// Number of seconds for which all nodes must run the newer release before the upgrade is finalized.
pub const FINALIZE_AFTER_S: u64 = 4;

/// The log entries that each release added: its version, the kind, and the fields of the body. A body without listed
/// fields is not one Protocol Buffers message. These formats never change.
const RELEASED_ENTRIES: &[(u32, u8, &[u32])] = &[
    (1, 1, &[1, 2, 3, 4, 5]),
    (1, 2, &[1, 2, 3]),
    (1, 16, &[]),
    (1, 32, &[1, 2, 3, 4, 7, 8, 9, 12]),
    (1, 40, &[1, 2]),
    (1, 41, &[1]),
    (1, 48, &[1, 2, 3]),
    (1, 49, &[1]),
    (1, 50, &[1, 2, 3]),
    (1, 51, &[1, 2, 3]),
    (1, 52, &[1, 2, 3]),
    (1, 60, &[1, 2, 3, 4]),
    (6, 32, &[13, 14, 15]),
    (6, 44, &[]),
    (6, 53, &[1, 2, 3]),
    (6, 57, &[1, 2, 3, 4, 5, 6, 7, 8, 9]),
    (6, 58, &[]),
    (6, 59, &[]),
    (8, 32, &[16, 17, 18]),
    (8, 42, &[1, 2]),
    (8, 43, &[1, 2, 3, 4]),
    (8, 54, &[1, 2]),
    (8, 56, &[]),
    (8, 57, &[10]),
    (8, 61, &[]),
    (8, 62, &[1, 2, 3, 4, 5]),
    (8, 63, &[1]),
    (9, 32, &[25]),
    (9, 45, &[1, 2]),
    (9, 51, &[4]),
    (9, 62, &[6]),
    (10, 17, &[]),
    (10, 32, &[27]),
    (10, 47, &[]),
];
/// The formats of the state file, each with the version of the release that added it.
const RELEASED_STATE: [(u32, Format); 5] = [
    (1, Format::First),
    (6, Format::PackedHistory),
    (9, Format::Levels),
    (11, Format::Sorted),
    (12, Format::ValueFiles),
];
/// Kind of a command with options. The command is the first field of the body.
const ENTRY: u8 = 32;

/// The release installed on a machine.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The newest cluster version that the release knows.
    pub newest: u32,
    /// The newest version that any of the machine's releases knew.
    newest_ever: u32,
}

impl Release {
    /// Returns the release of a machine that begins with this version.
    pub fn new(newest: u32) -> Release {
        Release { newest, newest_ever: newest }
    }
}

/// The version of a seed's older release. It has its own dice, so a further release changes no other choice.
pub(crate) fn draw_older(seed: u64) -> u32 {
    Dice::new(seed ^ 0x01de2).pick(versions::RELEASES).version
}

impl World {
    /// Installs the other release on a machine and starts its node again. Returns whether the release changed.
    pub(crate) fn change_release(&mut self, node: NodeId) -> bool {
        // A swarm has too few faults to upgrade each node singly, and its migrations must meet faults too.
        if self.plan.swarm.is_some() && self.version <= self.older_version && self.dice.chance(400) {
            self.upgrade_all();
            self.remaining_nodes().into_iter().for_each(|node| self.start_later(node, 50 * MS));
            return true;
        }
        let back = self.version <= self.older_version && self.dice.chance(350);
        let release = &mut self.hosts[node.0 as usize].release;
        let newest = if back { self.older_version } else { versions::NEWEST };
        // Two releases with the same version differ only by the restart.
        if release.newest == newest && self.older_version < versions::NEWEST {
            return false;
        }
        release.newest = newest;
        release.newest_ever = versions::NEWEST;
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
        let version = self.version;
        let is_known = RELEASED_STATE.iter().any(|&(since, known)| since <= version && known == format);
        if version <= self.older_version && !is_known {
            return Err(broken(format!(
                "node {node} has a state file of format {format:?} under version {version}"
            )));
        }
        Ok(())
    }

    fn raised(&mut self, version: u32) -> Result<(), Violation> {
        self.version = version;
        let topology = self.oracle.membership.newest();
        let is_member =
            |node| topology.nodes.get(&node).is_some_and(|record| record.state != NodeState::Lost);
        let unasked = self.hosts.iter().find(|host| is_member(host.id) && host.release.newest_ever < version);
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
        let version = self.version;
        let Some(process) =
            self.hosts[node.0 as usize].process.as_ref().filter(|_| version <= self.older_version)
        else {
            return Ok(());
        };
        for write in batch.groups.iter().filter(|write| process.node.raft(write.group).is_some()) {
            if let Some(entry) = write.entries.iter().find(|entry| !is_readable(&entry.data, version)) {
                let (group, index): (GroupId, u64) = (write.group, entry.index);
                return Err(broken(format!(
                    "node {node} writes group {group} entry {index} under version {version}"
                )));
            }
        }
        Ok(())
    }
}

fn broken(message: String) -> Violation {
    Violation::safety("nothing_above_cluster_version", message)
}

/// Whether the release with this version can read a log entry.
fn is_readable(data: &[u8], version: u32) -> bool {
    let [1, kind, body @ ..] = data else { return data.is_empty() };
    let rows = || RELEASED_ENTRIES.iter().filter(|(since, known, _)| *since <= version && known == kind);
    match rows().next() {
        None => false,
        Some((.., [])) => !decode_entry(data).is_ok_and(|entry| entry.command.cluster_version() > version),
        Some(_) => fields(body).is_some_and(|fields| {
            fields.iter().all(|(number, bytes)| {
                rows().any(|(.., known)| known.contains(number))
                    && (*kind != ENTRY || *number != 1 || is_readable(bytes, version))
            })
        }),
    }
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

    use super::*;

    #[test]
    fn entries_of_the_first_version_are_distinguished_from_later_ones() {
        let put = Command::Put { key: b"k".into(), value: vec![7; 300], expect: Expect::Absent, lease: None };
        let key = IdempotencyKey::new(b"once".into()).expect("it is short");
        let retention = keyspace::remembered::Retention { ttl_ms: 2, keys_max: 3, automatic: None };
        let once = IdempotencyTerms { key, elapsed_ms: 1, retention };
        for terms in [Terms::default(), once.into()] {
            let mut entry = encode_entry(&terms, &put);
            assert!(is_readable(&entry, 1));
            entry.extend([0x7a, 0]);
            assert!(!is_readable(&entry, 1), "it has a field 15");
        }
        assert!(is_readable(&[], 1) && !is_readable(&[1, 56], 1) && !is_readable(&[2, 1], 1));
    }

    #[test]
    fn each_release_is_drawn_and_has_its_own_entries() {
        for release in versions::RELEASES {
            assert!((0..100).any(|seed| draw_older(seed) == release.version), "{release:?}");
        }
        let compact = Command::Compact { revision: 1, shard: None };
        let stamped = Terms { clock_ms: Some(1), ..Terms::default() };
        let readers = |entry: &[u8]| [1, 6, 8].map(|version| is_readable(entry, version));
        assert_eq!(readers(&encode_entry(&Terms::default(), &compact)), [true; 3]);
        assert_eq!(readers(&[1, 53, 8, 1]), [false, true, true]);
        assert_eq!(readers(&encode_entry(&stamped, &compact)), [false, false, true]);
        assert_eq!(readers(&[1, 63, 16, 1]), [false; 3], "it has a field 2");
    }
}
