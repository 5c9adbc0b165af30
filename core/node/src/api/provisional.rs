//! Responses to provisional writes, and lookups of their outcomes.

use keyspace::{
    Query, checked_shard,
    provisional::{Decision, Difference, ProvisionalId, Reservation, ReservationPage, Write},
};
use serde::{Deserialize, Serialize};
use types::{Degraded, NodeId, Problem, Sharding};
use values::Answer;

/// Response to a write that was accepted provisionally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvisionalAck {
    /// Name of the write, under which its outcome appears.
    pub id: ProvisionalId,
    /// Nodes that are known to have the write on disk.
    pub disks: Vec<NodeId>,
    /// Whether the key existed on this side before the write.
    pub existed: bool,
    /// Results of the operations on this side's value. Reconciliation may have others.
    pub answers: Vec<Answer>,
    /// For a spend or a release: the amount that left the node's reservation, and the amount that remains.
    pub drawn: Option<(u64, u64)>,
}

/// A read about provisional writes. A replica answers it, with or without a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The state of one write.
    Write(ProvisionalId),
    /// A page of the writes that are pending on this node, by writer and number.
    Pending {
        /// The shard.
        shard: u32,
        /// The last write of the previous page.
        after: Option<ProvisionalId>,
    },
    /// A page of decisions, in their order.
    Decisions {
        /// The shard.
        shard: u32,
        /// [`Decision::number`] of the last decision that the client has; 0 for none.
        after: u64,
    },
    /// A page of differences, in the order of their decisions.
    Differences {
        /// The shard.
        shard: u32,
        /// [`Decision::number`] of the last decision that the client has; 0 for none.
        after: u64,
    },
    /// The reservations of a counter.
    Reservations {
        /// The counter.
        key: Vec<u8>,
    },
    /// A page of the reservations of a node, on all its disks.
    ReservationsOf {
        /// The shard.
        shard: u32,
        /// The node.
        node: NodeId,
        /// [`ReservationPage::next`] of the previous page; empty for the first page.
        from: Vec<u8>,
    },
}

impl Lookup {
    /// The shard that answers the lookup.
    pub(crate) fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        match self {
            Lookup::Write(ProvisionalId { shard, .. })
            | Lookup::Pending { shard, .. }
            | Lookup::Decisions { shard, .. }
            | Lookup::ReservationsOf { shard, .. }
            | Lookup::Differences { shard, .. } => checked_shard(Some(*shard), sharding.shards),
            Lookup::Reservations { key } => {
                Query::Get { key: key.clone() }.validate().map(|()| sharding.shard_of(key))
            }
        }
    }
}

/// Response to a [`Lookup`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupAnswer {
    /// The state of one write.
    Write(WriteState),
    /// Pending writes.
    Pending {
        /// The page.
        writes: Vec<Write>,
        /// Whether another page follows.
        more: bool,
        /// The number under which this node holds its reservations, if it has such a number.
        disk: Option<u64>,
    },
    /// Decisions. Their numbers are consecutive; a gap before the first means that older ones are no longer kept.
    Decisions {
        /// The page.
        decisions: Vec<Decision>,
        /// Number of the shard's last decision in this replica.
        last: u64,
    },
    /// Differences.
    Differences {
        /// The page.
        differences: Vec<Difference>,
        /// Whether another page follows.
        more: bool,
        /// Counts of the whole shard on this node.
        status: ProvisionalStatus,
        /// Nodes that may hold further provisional writes.
        absent: Vec<UnreachableNode>,
    },
    /// Reservations.
    Reservations {
        /// Each holder's amount, before its pending spends.
        reservations: Vec<Reservation>,
        /// The amount that this node can spend now.
        available: u64,
    },
    /// Reservations of a node.
    ReservationsOf(ReservationPage),
}

/// State of a provisional write, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteState {
    /// The write is in this node's provisional log, and has no outcome in its replica.
    Pending,
    /// The write has this decision, and this difference while it is listed.
    Decided(Decision, Option<Box<Difference>>),
    /// The write was decided so long ago that the decision is no longer kept. It is not a listed difference.
    Expired,
    /// This node has not received the write. These nodes may hold it.
    Unknown(Vec<UnreachableNode>),
}

/// A node that this node cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachableNode {
    /// The node.
    pub node: NodeId,
    /// Time of its last message, in milliseconds since the Unix epoch; `None` if none came since this node started.
    pub since_ms: Option<u64>,
}

/// Degradation and provisional writes of one shard on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvisionalStatus {
    /// Set while the replica is degraded.
    pub degraded: Option<Degraded>,
    /// Provisional writes on this node that have no outcome in its replica.
    pub pending: u64,
    /// Size of the pending writes in bytes.
    pub pending_bytes: u64,
    /// Time for which writes have been pending with a known leader and none was reconciled, in milliseconds.
    pub stalled_ms: u64,
    /// Writes that wait for the decision of a client or an operator.
    pub held: u64,
    /// Unacknowledged differences, held writes included.
    pub differences: u64,
    /// Number of the shard's last decision.
    pub decisions: u64,
}
