//! The file `PEERS`: a node's records of its peers' disks and of its own place, replaced as a whole when they change.
//!
//! A node that has data but no such file, as after an upgrade, accepts each peer's disk on first contact.

use std::collections::{BTreeMap, BTreeSet};

use types::{KnownStart, NodeId, ReplicaId};

use crate::{
    Files,
    own_disk::parse_nodes,
    records::{self, RecordError, corrupt},
};

/// Name of the file.
pub const PEERS_FILE: &str = "PEERS";

/// The binding of a disk that did not found the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The ID of the node's replicas.
    pub replica: ReplicaId,
    /// The nodes that founded the cluster, sorted.
    pub founders: Vec<NodeId>,
}

/// A node's records of its peers' disks, and of its own place among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerRecords {
    /// Whether the cluster has formed, as far as this node knows: all members once reported that they were new, or
    /// knew this node's disk.
    pub formed: bool,
    /// The last accepted start of each peer.
    pub known: BTreeMap<NodeId, KnownStart>,
    /// Peers that rejected this node's disk, and have not accepted it since.
    pub refused_by: BTreeSet<NodeId>,
    /// The replica IDs of those known peers that were admitted.
    pub replicas: BTreeMap<NodeId, ReplicaId>,
    /// Whether the cluster has a topology. A configuration's list of members then only provides addresses.
    pub has_changed: bool,
    /// The binding of this disk; `None` for a founder, and while a new node waits.
    pub admission: Option<Admission>,
    /// Whether this disk was removed from the cluster.
    pub is_removed: bool,
}

impl PeerRecords {
    /// Reads the file; `None` if there is none.
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn load(files: &dyn Files) -> Result<Option<PeerRecords>, RecordError> {
        let Some(lines) = records::load(files, PEERS_FILE)? else { return Ok(None) };
        let mut records = PeerRecords::default();
        for line in &lines {
            records.read(line).ok_or_else(|| corrupt(PEERS_FILE, format!("it has the line {line:?}")))?;
        }
        Ok(Some(records))
    }

    fn read(&mut self, line: &str) -> Option<()> {
        if line == "formed" {
            self.formed = true;
        } else if line == "changed" {
            self.has_changed = true;
        } else if line == "removed" {
            self.is_removed = true;
        } else if let Some(rest) = line.strip_prefix("admitted ") {
            let (replica, founders) = rest.split_once(" founders ")?;
            let replica = ReplicaId(replica.parse().ok()?);
            self.admission = Some(Admission { replica, founders: parse_nodes(founders)? });
        } else if let Some(rest) = line.strip_prefix("replica ") {
            let (replica, node) = rest.split_once(" peer ")?;
            self.replicas.insert(NodeId(node.parse().ok()?), ReplicaId(replica.parse().ok()?));
        } else if let Some(nodes) = line.strip_prefix("refused-by ") {
            self.refused_by.extend(parse_nodes(nodes)?);
        } else {
            let fields: Vec<&str> = line.split(' ').collect();
            let ["peer", node, "disk", disk, "start", count, "boot", boot] = fields.as_slice() else {
                return None;
            };
            let boot = u64::from_str_radix(boot, 16).ok()?;
            let known = KnownStart { disk: disk.parse().ok()?, count: count.parse().ok()?, boot };
            self.known.insert(NodeId(node.parse().ok()?), known);
        }
        Some(())
    }

    /// Replaces the file, durably.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn save(&self, files: &dyn Files) -> Result<(), crate::DiskError> {
        let mut lines = Vec::new();
        lines.extend(self.formed.then(|| "formed".to_owned()));
        lines.extend(self.refused_by.iter().map(|node| format!("refused-by {node}")));
        lines.extend(self.known.iter().map(|(node, KnownStart { disk, count, boot })| {
            format!("peer {node} disk {disk} start {count} boot {boot:016x}")
        }));
        lines.extend(self.replicas.iter().map(|(node, replica)| format!("replica {replica} peer {node}")));
        lines.extend(self.has_changed.then(|| "changed".to_owned()));
        lines.extend(self.admission.iter().map(|Admission { replica, founders }| {
            let founders: Vec<String> = founders.iter().map(ToString::to_string).collect();
            format!("admitted {replica} founders {}", founders.join(" "))
        }));
        lines.extend(self.is_removed.then(|| "removed".to_owned()));
        records::save(files, PEERS_FILE, &lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemFiles;

    #[test]
    fn only_a_changed_cluster_has_the_new_lines() {
        let files = MemFiles::new();
        let founder = PeerRecords { formed: true, ..PeerRecords::default() };
        founder.save(&files).unwrap();
        assert_eq!(records::load(&files, PEERS_FILE), Ok(Some(vec!["formed".to_owned()])));
        let joined = PeerRecords {
            replicas: [(NodeId(1), ReplicaId(7))].into(),
            has_changed: true,
            admission: Some(Admission { replica: ReplicaId(5), founders: vec![NodeId(0), NodeId(2)] }),
            is_removed: true,
            ..founder
        };
        joined.save(&files).unwrap();
        assert_eq!(PeerRecords::load(&files), Ok(Some(joined)));
    }
}
