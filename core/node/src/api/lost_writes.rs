//! Operations on the list of lost writes, and its items.

use types::{GroupId, NodeId};

/// An operation on the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostOp {
    /// A page of it.
    List {
        /// Only what comes after the item of this name.
        after: Option<String>,
    },
    /// Take these off: an operator has seen them.
    Acknowledge {
        /// Names of items.
        ids: Vec<String>,
    },
}

/// The answer to a [`LostOp`]. Its receipt is of the meta group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostAnswer {
    /// Answer to [`LostOp::List`].
    Listed {
        /// Bounds, then counts, then writes.
        items: Vec<LostItem>,
        /// More come after the last.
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
    More(LostMore),
}

/// A write that may be lost, or is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    /// The keyspace's group.
    pub group: GroupId,
    /// The term in which it was taken,
    pub term: u64,
    /// and the index that it had in that leader's log.
    pub index: u64,
    /// The keyspace.
    pub keyspace: String,
    /// The leader that took it.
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
    /// Whether the node knows that it acknowledged it. False: it may have, and stopped since.
    pub acknowledged: bool,
    /// Whether it is decided that it is lost. False: the index is not committed yet, and the write may yet turn out to be
    /// in the history; then it leaves the list.
    pub decided: bool,
}

/// Bounds of lost writes: all that is known until the named nodes are back or have nothing more to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostBound {
    /// The keyspace's group.
    pub group: GroupId,
    /// The keyspace.
    pub keyspace: String,
    /// The leader of this term says so.
    pub term: u64,
    /// Writes acknowledged with `ack = leader` in earlier terms may be lost if their index is above this.
    pub after_index: u64,
    /// Nodes of which one took the writes,
    pub nodes: Vec<NodeId>,
    /// after this moment, by the wall clock of the node that leads now, as far as that node knows (0: it does not),
    pub since_wall_ms: u64,
    /// and before that node heard of the new term; the new leader was elected at this moment.
    pub elected_wall_ms: u64,
}

/// A count of lost writes that are not listed one by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostMore {
    /// The keyspace's group.
    pub group: GroupId,
    /// The keyspace.
    pub keyspace: String,
    /// The term in which they were taken.
    pub term: u64,
    /// The leader that took them.
    pub leader: NodeId,
    /// Number of writes, at most.
    pub writes: u64,
}
