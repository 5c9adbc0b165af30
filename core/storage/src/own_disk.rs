//! This node's disk: the files `DISK`, written once, and `STARTS`, replaced at each start.
//!
//! Peers compare both with their records: an emptied directory gets a new disk ID, and a copy of an older state
//! lacks the starts that peers remember. Releases that know neither file leave both unchanged.

use types::{DiskId, NodeId, ReplicaId, StartHistory};

use crate::{
    Files, PeerRecords,
    records::{self, RecordError, corrupt},
};

/// Name of the file with the disk's ID, and the members that were configured when it was written.
pub const DISK_FILE: &str = "DISK";
/// Name of the file with the number of starts.
pub const STARTS_FILE: &str = "STARTS";

/// A node's record of its own disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnDisk {
    /// Number of starts on this disk, including the current one.
    pub starts: StartHistory,
    /// The founders, sorted, as configured when the disk was first used; empty if the node was configured to join.
    pub members: Vec<NodeId>,
}

/// Reasons why a node does not start on its disk. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OwnDiskError {
    /// One of the files cannot be used.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The configuration has other members than the disk's record.
    #[error(
        "the configuration lists the members {}, and the data directory was made for {}: {}; nothing was changed; \
         list the recorded members (their addresses may change), and change the members with `quorate node add` \
         and `quorate node remove`; if they have changed while this node was stopped, set `join = []`",
        list(configured),
        list(recorded),
        difference(recorded, configured)
    )]
    OtherMembers {
        /// The members in `DISK`.
        recorded: Vec<NodeId>,
        /// The members in the configuration.
        configured: Vec<NodeId>,
    },
    /// The disk was first used to join a cluster, and has no record of an admission.
    #[error(
        "the data directory was made for a node that joins a cluster, and records no admission; nothing was changed; \
         start with the join token, or move the directory aside"
    )]
    NotAdmitted,
    /// The disk was used before, but its log is missing.
    #[error(
        "the data directory has the file {DISK_FILE}, but no write-ahead log: part of it was deleted; nothing was changed; {}",
        crate::identity::REPLACE_THE_DISK
    )]
    LogIsGone,
}

impl From<crate::DiskError> for OwnDiskError {
    fn from(error: crate::DiskError) -> OwnDiskError {
        RecordError::from(error).into()
    }
}

impl OwnDisk {
    /// Reads the record before anything else is opened; `None` for a new directory, or one of a release without
    /// these files.
    ///
    /// # Errors
    /// See [`OwnDiskError`].
    pub fn load(files: &dyn Files) -> Result<Option<OwnDisk>, OwnDiskError> {
        let Some(lines) = records::load(files, DISK_FILE)? else { return Ok(None) };
        let malformed = || corrupt(DISK_FILE, "it does not name a disk and its members");
        let [disk, members] = lines.as_slice() else { return Err(malformed().into()) };
        let disk: DiskId = disk.strip_prefix("disk ").and_then(|id| id.parse().ok()).ok_or_else(malformed)?;
        let recorded = match members.strip_prefix("members ").ok_or_else(malformed)? {
            "" => Vec::new(),
            members => parse_nodes(members).ok_or_else(malformed)?,
        };
        if !files.list()?.iter().any(|name| crate::wal::is_segment(name)) {
            return Err(OwnDiskError::LogIsGone);
        }
        let malformed = || corrupt(STARTS_FILE, "it does not list the starts on this disk");
        let lines =
            records::load(files, STARTS_FILE)?.ok_or_else(|| corrupt(STARTS_FILE, "it is missing"))?;
        let starts = parse_starts(disk, &lines).ok_or_else(malformed)?;
        Ok(Some(OwnDisk { starts, members: recorded }))
    }

    /// Records one more start durably, or the first one with the given ID. It must be called after the log was
    /// opened, and before any peer is contacted.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn start(
        files: &dyn Files,
        recorded: Option<OwnDisk>,
        members: &[NodeId],
        fresh: DiskId,
        boot: u64,
    ) -> Result<OwnDisk, OwnDiskError> {
        let is_new = recorded.is_none();
        let own = match recorded {
            Some(OwnDisk { starts, members }) => OwnDisk { starts: starts.next(boot), members },
            None => OwnDisk { starts: StartHistory::first(fresh, boot), members: members.to_vec() },
        };
        let boots: Vec<String> = own.starts.boots().iter().map(|boot| format!("{boot:016x}")).collect();
        let lines = [format!("count {}", own.starts.count()), format!("boots {}", boots.join(" "))];
        records::save(files, STARTS_FILE, &lines)?;
        // Written last, so that its existence implies the other file's.
        if is_new {
            let members: Vec<String> = own.members.iter().map(ToString::to_string).collect();
            let lines = [format!("disk {}", own.starts.disk()), format!("members {}", members.join(" "))];
            records::save(files, DISK_FILE, &lines)?;
        }
        Ok(own)
    }

    /// The ID of this node's replicas.
    pub fn replica(&self, node: NodeId, records: &PeerRecords) -> ReplicaId {
        match &records.admission {
            Some(admission) => admission.replica,
            None if self.members.is_empty() => ReplicaId::UNADMITTED,
            None => ReplicaId::of_founder(node),
        }
    }

    /// The nodes that founded the cluster, sorted; empty while a new node waits to be admitted.
    pub fn founders<'a>(&'a self, records: &'a PeerRecords) -> &'a [NodeId] {
        records.admission.as_ref().map_or(&self.members, |admission| &admission.founders)
    }
}

/// Compares the configured members with those that the disk records. The lists must be equal until the cluster's nodes
/// [have changed](PeerRecords::has_changed), unless the node is configured to join.
///
/// # Errors
/// [`OwnDiskError::OtherMembers`] or [`OwnDiskError::NotAdmitted`].
pub fn check_members(recorded: &[NodeId], configured: &[NodeId]) -> Result<(), OwnDiskError> {
    if recorded == configured {
        return Ok(());
    }
    if recorded.is_empty() {
        return Err(OwnDiskError::NotAdmitted);
    }
    Err(OwnDiskError::OtherMembers { recorded: recorded.to_vec(), configured: configured.to_vec() })
}

fn parse_starts(disk: DiskId, lines: &[String]) -> Option<StartHistory> {
    let [count, boots] = lines else { return None };
    let count = count.strip_prefix("count ")?.parse().ok()?;
    let boots = boots.strip_prefix("boots ")?.split(' ').map(|boot| u64::from_str_radix(boot, 16).ok());
    StartHistory::new(disk, count, boots.collect::<Option<_>>()?)
}

pub(crate) fn parse_nodes(text: &str) -> Option<Vec<NodeId>> {
    text.split(' ').map(|node| node.parse().ok().map(NodeId)).collect()
}

/// A list of node numbers, for messages.
pub(crate) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn difference(recorded: &[NodeId], configured: &[NodeId]) -> String {
    let without = |of: &[NodeId], other: &[NodeId]| {
        list(&of.iter().copied().filter(|node| !other.contains(node)).collect::<Vec<_>>())
    };
    let (missing, added) = (without(recorded, configured), without(configured, recorded));
    match (missing.is_empty(), added.is_empty()) {
        (false, true) => format!("node {missing} is missing"),
        (true, _) => format!("node {added} is too many"),
        (false, false) => format!("node {missing} is missing, and node {added} is too many"),
    }
}
