//! Pages of a leaderless keyspace's list of superseded writes.

use leaderless::SupersededRecord;
use types::NodeId;

/// A page of the list: shard by shard, the earliest writes first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SupersededPage {
    /// The writes.
    pub writes: Vec<SupersededWrite>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
    /// Number of further writes, for which the list has no room.
    pub dropped: u64,
}

/// A write on the list, with the writers' nodes as far as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupersededWrite {
    /// The write.
    pub write: SupersededRecord,
    /// Node that made the write; `None` if that node has lost its disk since, or is unknown here.
    pub node: Option<NodeId>,
    /// Node that made the superseding write.
    pub by_node: Option<NodeId>,
}
