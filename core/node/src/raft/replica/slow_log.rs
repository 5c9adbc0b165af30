//! Speed of this node's log, and transfer of leadership to a node whose log is faster.
//!
//! A write is answered once its leader has applied it, and the leader applies only entries that its own log has. A
//! leader with a slow disk therefore makes every write slow, although a majority has the entry. As a follower the same
//! node delays no write.
//!
//! Guarantee G-SLOW-LOG: a leader transfers leadership to a follower that has all committed entries when its own syncs
//! took [`SLOW_US`] or more, and [`TIMES`] times as long as the follower's, in most of the last [`SECONDS`] seconds. It
//! does so neither before it has led the group for [`SETTLED_MS`], nor within that time after its last attempt. A group
//! therefore changes its leader for this reason at most once within that time, and not at all when all disks are slow.
//!
//! The driver measures syncs and reports them with [`crate::Input::Written`]. Nodes exchange their typical times in
//! heartbeats.

use std::collections::BTreeMap;

use serde::Serialize;
use types::{NodeId, Now, Role};

use super::LocalReplica;
use crate::engine::EngineContext;

pub use crate::disk::log_speed::{LogSpeed, SECONDS};

/// Time of a sync from which a log is slow, in microseconds. Shorter syncs are not worth a change of leaders.
pub const SLOW_US: u64 = 10_000;
/// The same while a replica copies the shard. The copy loads any leader's disk, and begins again at each new leader.
pub const SLOW_DURING_COPY_US: u64 = 250_000;
/// Factor by which another node's log must be faster to be worth a change of leaders.
pub const TIMES: u64 = 4;
/// Time for which a node leads a group before it transfers leadership because of a slow log, in milliseconds. It waits
/// as long before it tries again.
pub const SETTLED_MS: u64 = 30_000;

/// Status of a node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LogStatus {
    /// Typical time of a sync, in microseconds; `None` when little was written in the last seconds.
    pub sync_us: Option<u64>,
    /// Number of leadership transfers that this node made because its log is slow.
    pub hand_overs: u64,
    /// Time since the last of them, in milliseconds.
    pub last_hand_over_ms: Option<u64>,
}

/// Leadership transfers because of a slow log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeadershipTransfers {
    pub count: u64,
    pub last_ms: Option<u64>,
}

/// The peers whose logs are [`TIMES`] times as fast as a log whose syncs take `own_us`, with their own times.
pub(crate) fn faster_peers(context: &EngineContext<'_>, own_us: u64) -> BTreeMap<NodeId, u64> {
    let peers = context.peers.status(context.now, context.directory.topology().peers_of(context.config.node));
    let peers = peers.into_iter().filter(|peer| !peer.suspected);
    let logs = peers.filter_map(|peer| Some((peer.node, peer.log_sync_us?)));
    types::planted!(let logs = logs.map(|(node, sync_us)| (node, crate::raft::planted::speed(context.config, sync_us))));
    logs.filter(|(_, sync_us)| sync_us.saturating_mul(TIMES) <= own_us).collect()
}

impl LocalReplica {
    /// Whether this node has led for so long that a slow log may cause a transfer.
    pub fn may_yield_for_speed(&self, now: Now) -> bool {
        self.raft.role() == Role::Leader && self.leadership.is_settled(now)
    }

    /// Begins such a transfer.
    pub fn yield_for_speed(&mut self, now: Now, to: NodeId) {
        self.leadership.unsettle(now);
        self.raft.transfer_leader(to);
    }
}
