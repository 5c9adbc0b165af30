//! Operations on the list of lost writes, and its items.

use types::{GroupId, NodeId};

/// An operation on the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostOp {
    /// Read a page of the list.
    List {
        /// List only the items after the item of this name.
        after: Option<String>,
    },
    /// Remove these items: an operator has seen them.
    Acknowledge {
        /// Names of items.
        ids: Vec<String>,
    },
    /// Add items from a backup, each as [`LostItem::restored`]. The answer is that of an acknowledgement of no items.
    Restore {
        /// The items.
        items: Vec<LostItem>,
    },
}

/// The answer to a [`LostOp`]. The receipt is the meta group's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostAnswer {
    /// Answer to [`LostOp::List`].
    Listed {
        /// Bounds, then counts, then writes.
        items: Vec<LostItem>,
        /// Whether another page follows.
        more: bool,
    },
    /// Answer to [`LostOp::Acknowledge`]: the number of items that were on the list.
    Acknowledged(u64),
}

/// An item of the list: one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostItem {
    /// A write.
    Write(LostWrite),
    /// A bound.
    Bound(LostBound),
    /// A count.
    More(UnlistedLosses),
    /// The risks of a recovery from a lost majority, or from a lost disk.
    Recovery(RecoveryRisks),
}

/// The risks that a recovery from a lost majority, or the removal of a lost disk, stated for one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryRisks {
    /// Group of the keyspace's first shard, or the meta group.
    pub group: GroupId,
    /// The keyspace.
    pub keyspace: String,
    /// Revision of the meta group at which the recovery took effect, or the lost disk's replica ID.
    pub number: u64,
    /// The lost nodes.
    pub nodes: Vec<NodeId>,
    /// Time of the plan or the removal, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The plan's sentences.
    pub risks: Vec<String>,
}

/// A write that is lost, or may be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    /// The keyspace's group.
    pub group: GroupId,
    /// The term in which the write was accepted.
    pub term: u64,
    /// The index that the write had in that leader's log.
    pub index: u64,
    /// The keyspace.
    pub keyspace: String,
    /// The leader that accepted it.
    pub leader: NodeId,
    /// The key.
    pub key: Vec<u8>,
    /// Whether the write deletes the key instead of setting it.
    pub deletes: bool,
    /// Time of the write by that node's wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Name that the client gave itself.
    pub client: String,
    /// Name that the client gave the request.
    pub request_id: String,
    /// Whether the node knows that it acknowledged the write. False: the node may have acknowledged it and then
    /// stopped.
    pub acknowledged: bool,
    /// Whether the write is known to be lost. False: the index is not committed yet. If the write turns out to be in
    /// the history, it leaves the list.
    pub decided: bool,
}

/// Bounds of lost writes: all that is known until the named nodes are back or have nothing more to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostBound {
    /// The keyspace's group.
    pub group: GroupId,
    /// The keyspace.
    pub keyspace: String,
    /// Term of the leader that reports the bound.
    pub term: u64,
    /// Writes acknowledged with `ack = leader` in earlier terms may be lost if their index is above this.
    pub after_index: u64,
    /// Nodes that may have accepted the writes.
    pub nodes: Vec<NodeId>,
    /// The writes were accepted after this moment, by the current leader's wall clock and as far as that leader knows.
    /// 0: unknown.
    pub since_wall_ms: u64,
    /// Time of the new leader's election. The writes were accepted before their node heard of the new term.
    pub elected_wall_ms: u64,
}

/// A count of lost writes that are not listed one by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlistedLosses {
    /// The keyspace's group.
    pub group: GroupId,
    /// The keyspace.
    pub keyspace: String,
    /// The term in which the writes were accepted.
    pub term: u64,
    /// The leader that accepted them.
    pub leader: NodeId,
    /// Number of writes, at most.
    pub writes: u64,
}
