//! The new leader's part: until every node that may have led before has rejoined, it lists a bound of the writes that
//! may be lost.
//!
//! A node whose log matches the leader's up to the first entry of the leader's term holds no diverging entries: the
//! writes that it had acknowledged early are in the history or on the list. A bound is listed only where a write was
//! ever acknowledged early, and only when some node is not back after [`GRACE_MS`].

use keyspace::{Keys, Txn, TxnOp};
use types::{GroupId, NodeId, Now, Role};

use super::{change_list, records};
use crate::{
    api::lost_writes::LostBound,
    engine::Host,
    raft::{RaftGroups, group::Group},
    request::Origin,
};

/// Time after an election in which nodes may rejoin before a bound is listed, in milliseconds.
const GRACE_MS: u64 = 1_000;

/// Bound of the lost writes of a group, at its leader.
#[derive(Debug, Default)]
pub(crate) struct BoundOfGroup {
    /// Time at which this node last heard of another leader, by its wall clock; 0 if it has not since it started.
    heard_wall_ms: u64,
    led: Option<LeaderTenure>,
}

#[derive(Clone, Copy, Debug)]
struct LeaderTenure {
    term: u64,
    since_ms: u64,
    elected_wall_ms: u64,
    /// Last index of its log when it was elected.
    after_index: u64,
    listed: bool,
    done: bool,
}

impl BoundOfGroup {
    /// Notes a message from a leader.
    pub fn heard(&mut self, now: Now) {
        self.heard_wall_ms = now.wall_ms;
    }

    /// This node was elected; the first entry of its term is at `opened`.
    pub fn elected(&mut self, now: Now, term: u64, opened: u64) {
        self.led = Some(LeaderTenure {
            term,
            since_ms: now.mono_ms,
            elected_wall_ms: now.wall_ms,
            after_index: opened.saturating_sub(1),
            listed: false,
            done: false,
        });
    }
}

impl RaftGroups {
    /// Lists the bounds of the groups that this node leads, and removes them when all nodes are back. Called on every
    /// tick.
    pub(crate) fn bound_lost(&mut self, host: &mut Host<'_>) {
        let due = |group: &Group| {
            let leads =
                |led: &LeaderTenure| group.raft.role() == Role::Leader && group.raft.term() == led.term;
            let led = group.lost.bound.led.filter(|led| !led.done && group.early.open).filter(leads)?;
            let is_late = host.now.mono_ms >= led.since_ms + GRACE_MS;
            (is_late && group.id != GroupId::META && group.lost.reporting.is_none())
                .then_some((group.id, led))
        };
        for (id, led) in self.groups.values().filter_map(due).collect::<Vec<_>>() {
            let group = self.groups.get_mut(id).expect("its id was just listed");
            let missing = missing(group, led.after_index + 1);
            let change = match (missing.is_empty(), led.listed) {
                (true, _) => TxnOp::delete(Keys::Range(records::bounds_of(id))),
                (false, false) => {
                    let bound = LostBound {
                        group: id,
                        keyspace: group.name.clone(),
                        term: led.term,
                        after_index: led.after_index,
                        nodes: missing,
                        since_wall_ms: group.lost.bound.heard_wall_ms,
                        elected_wall_ms: led.elected_wall_ms,
                    };
                    TxnOp::put(bound.row_key(), bound.row_value())
                }
                (false, true) => continue,
            };
            let now_led = LeaderTenure { listed: true, done: matches!(change, TxnOp::Delete { .. }), ..led };
            group.lost.bound.led = Some(now_led);
            let txn = Txn { then: vec![change], ..Txn::default() };
            change_list(host, Origin::LostBound { group: id }, txn);
        }
    }

    /// Handles the meta group's answer to a bound, or to its removal. A change that was not accepted is requested
    /// again.
    pub fn on_lost_bound(&mut self, group: GroupId, taken: bool) {
        let group = self.groups.get_mut(group);
        if let Some(led) = group.and_then(|group| group.lost.bound.led.as_mut()).filter(|_| !taken) {
            (led.listed, led.done) = (false, false);
        }
    }
}

/// Nodes whose logs may differ from the leader's up to `opened`.
fn missing(group: &Group, opened: u64) -> Vec<NodeId> {
    let status = group.raft.status();
    status.progress.iter().filter(|at| at.matched < opened).map(|at| at.node).collect()
}
