//! The recovery from a lost majority: three steps on stopped nodes, without any message between them.
//!
//! 1. [`inspect()`] describes the disk of each survivor.
//! 2. [`plan()`] selects a source for each Raft group, and states the risks.
//! 3. [`apply()`] changes the disk of each survivor.
//!
//! The source of a Raft group is the survivor with the highest last term and index. It applies its whole log, becomes
//! the only voter, and continues far ahead in term, index and revision. Every other survivor applies only the entries
//! that it knows to be committed, and is no member until it has the source's snapshot. Groups without a log begin a
//! [stage](types::topology::Stage) in which the survivors' data is merged (`holders`). A placed shard keeps its surviving
//! replicas (`placed`), and the placer adds the missing replicas once the nodes run.
//!
//! Guarantee G-RECOVERY: a write is kept if any survivor knows that it was committed, unless it follows the cut of a
//! `promotion`. A keyspace whose survivors are a quorum loses no committed write.
//! Each revision, offset, ID and fencing token that is assigned after the recovery is
//! above those from before, unless the source was behind by [`Plan::jump`] or more, and these were above [`Plan::floor`].
//!
//! The source's last entries may be a deposed leader's, whose numbers the lost nodes gave to other writes. Unless
//! the survivors are a quorum, the [unconfirmed entries](GroupPlan::unconfirmed_entries) therefore take effect with
//! revisions, offsets and fencing tokens above the jump.

mod apply;
mod baseline;
mod conversion;
mod disks;
mod error;
mod holders;
mod inspect;
mod losses;
mod marks;
mod placed;
mod plan;
mod promotion;
mod replay;
mod risks;
mod state;

use storage::{Identity, RecoveredWal, Store};
use types::{KnownStart, NodeId, Replica, ReplicaId};

pub use self::{
    apply::{ApplyOutcome, apply},
    conversion::Conversion,
    disks::DiskRecords,
    error::RecoveryError,
    inspect::{GroupInspection, Inspection, KeyspaceSummary, inspect},
    losses::{Doubt, Loss, LossPlace, LossVisitor, LostKey, OldDisk, RedisPages, Subject, content_hash},
    marks::{LogMark, OpenRecords},
    plan::{GroupPlan, KeyspacePlan, Plan, PlanRequest, plan},
    state::{StoppedShard, StoppedState},
};

/// Version of the layout of inspections and plans.
const FORMAT: u32 = 1;

/// The opened disk of a node that does not run. No step writes to the write-ahead log.
#[derive(Debug)]
pub struct StoppedNode {
    /// The cluster and the node.
    pub identity: Identity,
    /// The ID of the node's replicas.
    pub replica: ReplicaId,
    /// The nodes that founded the cluster.
    pub founders: Vec<NodeId>,
    /// The node's last start on this disk.
    pub start: KnownStart,
    /// The content of the write-ahead log.
    pub log: RecoveredWal,
    /// The state store, as of its last checkpoint.
    pub store: Store,
}

impl StoppedNode {
    fn own(&self) -> Replica {
        Replica { node: self.identity.node, id: self.replica }
    }
}

/// Progress of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of groups that are done.
    pub done: u64,
    /// Number of all groups.
    pub groups: u64,
}

/// Node numbers for a message, such as "node 1" or "nodes 1, 2".
pub fn name_nodes(nodes: &[NodeId]) -> String {
    let numbers: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}
