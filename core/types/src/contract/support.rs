//! The contract settings that this version supports. A keyspace with any other setting is rejected when it is
//! created, since nothing would keep its guarantee.

use super::{Ack, Contract, OnPartition, Read, Replication};

/// A valid setting that this version does not support yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} = {asked} is not supported yet; use {field} = {works}")]
pub struct UnsupportedSetting {
    /// The field.
    pub field: &'static str,
    /// The requested value.
    pub asked: String,
    /// The supported alternative.
    pub works: String,
}

impl Contract {
    /// The first field of a contract that this version does not support in a cluster of this many nodes.
    pub fn unsupported(&self, nodes: u32) -> Option<UnsupportedSetting> {
        let replicas = self.replicas.unwrap_or(nodes);
        let (paxos, merged) =
            (self.replication == Replication::Paxos, self.replication == Replication::Leaderless);
        let leaderless = |works: &str| format!("{works} with replication = leaderless");
        let kept = [
            (
                "ack",
                !paxos || self.ack != Ack::All,
                self.ack.to_string(),
                "quorum with replication = paxos".into(),
            ),
            ("ack", !merged || self.ack != Ack::None, self.ack.to_string(), leaderless("leader")),
            (
                "ack",
                !merged || self.on_partition == OnPartition::Accept || self.ack != Ack::Leader,
                self.ack.to_string(),
                leaderless("quorum or all") + " and on_partition = reject",
            ),
            (
                "read",
                !merged || matches!(self.read, Read::Causal | Read::Eventual),
                self.read.to_string(),
                leaderless("causal or eventual"),
            ),
            (
                "quota_bytes",
                self.replication == Replication::Raft || self.quota_bytes.is_none(),
                self.quota_bytes.unwrap_or_default().to_string(),
                format!("none with replication = {}", self.replication),
            ),
            (
                "disk_quota_bytes",
                self.replication == Replication::Raft || self.disk_quota_bytes.is_none(),
                self.disk_quota_bytes.unwrap_or_default().to_string(),
                format!("none with replication = {}", self.replication),
            ),
            (
                "replicas",
                replicas == nodes || merged || self.is_placed(),
                replicas.to_string(),
                format!("{nodes}, the number of nodes, with replication = {}", self.replication),
            ),
        ];
        let refused = kept.into_iter().find(|(_, keeps, ..)| !keeps);
        refused.map(|(field, _, asked, works): (_, _, _, String)| UnsupportedSetting { field, asked, works })
    }
}
