//! Lanes: parts of a node that work at the same time, each for the Raft groups that it owns.
//!
//! [`Node::handle`](crate::Node::handle) queues a shard's requests and Raft messages for the shard's lane. During
//! [`Node::poll_on`](crate::Node::poll_on), each busy [`Lane`] gets its groups, their rows and their waiting requests.
//! It handles its inputs and polls its groups: it admits, forwards, proposes, applies and answers. The node then takes
//! everything back, and finishes the poll.
//!
//! The node itself keeps all that concerns several groups: the meta group, peers' health, batches for the log,
//! checkpoints, snapshots, watches, deadlines, and requests of several steps. A lane passes such work on as effects.
//!
//! Lanes share nothing that changes, so the node's outputs do not depend on the order in which lanes run. The inputs of
//! one group keep their order, whether a lane or the node handles them.

mod lane;

use types::{GroupId, NodeId};
use wire::PeerBody;

pub use self::lane::Lane;
pub(crate) use self::lane::{Parts, SharedState};
use crate::api::{NodeConfig, Request};

/// The driver's threads.
pub trait Lanes {
    /// Whether to run lanes for these amounts of work, in requests and entries. Otherwise the node does their work.
    fn is_worth(&mut self, work: &[usize]) -> bool;

    /// Calls [`Lane::run`] once on each lane, in any order and on any thread. Returns all lanes, in any order.
    fn run(&mut self, lanes: Vec<Lane>) -> Vec<Lane>;
}

/// An input that a lane can handle.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(crate) enum LaneInput {
    /// A command or query for one shard.
    Client { token: u64, request: Request, deadline_ms: u64 },
    /// A Raft message, a forwarded request, or the response to a request that the lane forwarded.
    Peer { from: NodeId, body: PeerBody },
}

impl LaneInput {
    /// Number of requests or entries in the input.
    pub fn work(&self) -> usize {
        match self {
            LaneInput::Peer { body: PeerBody::Raft(message), .. } => message.entries.len().max(1),
            _ => 1,
        }
    }
}

/// Whether the receipt of a request may count the session's pending writes. Only the node builds such a receipt. The
/// node therefore also admits a client's request of this kind: a lane could apply further entries after the read.
pub(crate) fn counts_pending(request: &Request) -> bool {
    request.options.session.vectors().next().is_some()
}

/// Inputs that wait for one lane, with their groups, in the order of arrival.
pub(crate) type Queue = Vec<(GroupId, LaneInput)>;

impl NodeConfig {
    /// The lane that owns a group. The shards of a keyspace have consecutive lanes, and so do the first shards of
    /// keyspaces that were created one after the other.
    pub(crate) fn lane_of(&self, group: GroupId) -> usize {
        let created = group.create_revision();
        let shard = group.0 - GroupId::of_keyspace(created).0;
        ((created + shard) % self.lanes as u64) as usize
    }
}
