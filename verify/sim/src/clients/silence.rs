//! Clients that send one request and then wait for events. A node without a leader has no events, and must report
//! that.
//!
//! Guarantee G-PROMPT, for watches: a node that has known no leader of a keyspace for `no_quorum_after_ms` lists
//! the keyspace as leaderless ([`node::Node::without_leader`]), and its clients continue at another node, as the
//! server's do.

use std::collections::BTreeMap;

use types::{GroupId, NodeId};

use crate::{
    checks::invariants::CheckOutcome,
    world::{World, failure::Violation},
};

/// Longest time by which a node may exceed its limit, in milliseconds of its clock: the node notices the limit at a
/// poll.
const LATE_MS: u64 = 200;

/// The time since which each node has known no leader, according to the roles that it reported.
#[derive(Debug, Default)]
pub struct Silence {
    /// The node's boot, and the time by its monotonic clock in milliseconds.
    since_ms: BTreeMap<(NodeId, GroupId), (u64, u64)>,
}

impl Silence {
    /// Records the leader that a node reports.
    pub fn on_role(&mut self, at: (NodeId, GroupId), boot: u64, leader: Option<NodeId>, now_ms: u64) {
        if leader.is_some() {
            self.since_ms.remove(&at);
        } else if self.since_ms.get(&at).is_none_or(|(of, _)| *of != boot) {
            self.since_ms.insert(at, (boot, now_ms));
        }
    }
}

impl World {
    /// Whether a watching client leaves a node because the node reports that it has no leader for the keyspace.
    pub(crate) fn has_no_news(
        &self,
        node: NodeId,
        keyspace: &str,
        group: GroupId,
    ) -> Result<bool, Violation> {
        let (host, now) = (&self.hosts[node.0 as usize], self.now(node));
        let Some(process) = host.process.as_ref().filter(|_| !host.paused) else { return Ok(false) };
        if process.node.without_leader(now).contains(keyspace) {
            return Ok(true);
        }
        let since = self.silence.since_ms.get(&(node, group)).filter(|(boot, _)| *boot == host.boot);
        let silent_ms = since.map_or(0, |(_, since_ms)| now.mono_ms.saturating_sub(*since_ms));
        if silent_ms <= self.plan.timing.no_quorum_after_ms + LATE_MS {
            return Ok(false);
        }
        let message =
            format!("node {node} has had no leader of {keyspace:?} for {silent_ms} ms, and does not say so");
        let silent: Result<(), Violation> = Err(Violation::liveness("no_watch_waits_in_silence", message));
        silent.unless_left_out().map(|()| false)
    }
}
