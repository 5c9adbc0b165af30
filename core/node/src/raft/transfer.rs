//! Transfer of leadership. It happens:
//!
//! - on an operator's request
//! - before a node stops, so that writes do not wait for an election (G-PROMPT)
//! - before the leader loses its vote (`members`)
//! - to the `preferred` leader, or away from a `slow_log` or a state that differs
//! - when the leader's disk is full, since other nodes may have room, and the leader cannot even apply the entries that
//!   they commit until its own log has them

use raft_group::{Progress, ReplicationState};
use types::{GroupId, NodeId, Now, Problem, Role};

use super::{RaftGroups, group::Group};
use crate::{
    api::{NodeConfig, space_level::SpaceLevel},
    engine::EngineContext,
    members::Peers,
    problems,
};

/// Pause between attempts, so that nodes that are all full do not keep changing leaders.
const TRANSFER_EVERY_MS: u64 = 3_000;
/// Time within which the next leader sends its first message, in milliseconds. Until then other nodes send requests to
/// this node, which must answer them.
const SUCCESSION_MS: u64 = 100;

impl RaftGroups {
    /// Begins to transfer to `to` the leadership of those of these groups that this node leads.
    ///
    /// # Errors
    /// `NOT_LEADER` if it leads none.
    pub fn transfer_leadership(&mut self, groups: &[GroupId], to: NodeId) -> Result<(), Problem> {
        let mut leader = None;
        let mut led = false;
        for id in groups {
            let Some(group) = self.groups.get_mut(*id) else { continue };
            leader = group.raft.leader();
            if group.raft.role() == Role::Leader {
                led = true;
                group.preference.choose(to, group.raft.term() + u64::from(leader != Some(to)));
                group.raft.transfer_leader(to);
            }
        }
        if led { Ok(()) } else { Err(problems::not_leader(leader)) }
    }

    /// Whether this node can stop without making clients wait for an election: other nodes lead every group that they
    /// can, and the writes that this node accepted as a leader are answered.
    pub fn may_stop(&self, now: Now, config: &NodeConfig, peers: &Peers) -> bool {
        let is_left = |group: &Group| match group.raft.role() {
            Role::Leader => group.successor(now, config, peers, |_| true).is_none(),
            _ => group.no_leader_ms(now).is_none_or(|silent_ms| silent_ms >= SUCCESSION_MS),
        };
        self.groups.values().all(is_left) && !self.requests.has_open_writes()
    }

    /// Whether a node leads any group, as far as this node knows.
    pub fn is_any_led_by(&self, node: NodeId) -> bool {
        self.groups.values().any(|group| group.raft.leader() == Some(node))
    }

    /// Transfers the leadership of all groups that this node leads, since it is about to stop.
    pub fn transfer_to_stop(&mut self, context: &EngineContext<'_>) {
        types::planted!(if context.has_bug(types::Planted::StopsAsLeader) {
            return;
        });
        let leads = |group: &Group| group.raft.role() == Role::Leader && !group.raft.is_transferring();
        for group in self.groups.values_mut().filter(|group| leads(group)) {
            if let Some(to) = group.successor(context.now, context.config, context.peers, |_| true) {
                group.raft.transfer_leader(to);
            }
        }
        // Persist the commit index: this node may be the first to restart, with no peer to learn it from.
        self.groups.values_mut().for_each(|group| group.raft.write_commit());
    }

    /// Notes a change of the disk's room, so that a full node tries to transfer its leaderships at once.
    pub fn room_changed(&mut self, now: Now) {
        self.transfer_not_before_ms = now.mono_ms;
    }

    /// Transfers the leadership of this node's groups to nodes with room, while its disk is full.
    pub fn transfer_when_full(&mut self, context: &EngineContext<'_>) {
        if context.room() == SpaceLevel::Everything || context.now.mono_ms < self.transfer_not_before_ms {
            return;
        }
        self.transfer_not_before_ms = context.now.mono_ms + TRANSFER_EVERY_MS;
        let has_room = |to: &Progress| context.peer_room(to.node) == SpaceLevel::Everything;
        for id in self.ids() {
            let group = &self.groups[id];
            if group.raft.role() == Role::Leader
                && let Some(to) = group.successor(context.now, context.config, context.peers, has_room)
            {
                self.groups.get_mut(id).expect("it was just found").raft.transfer_leader(to);
            }
        }
    }
}

impl Group {
    /// The next leader among the replicas that `may` accepts: the running voter that holds most of the log. It keeps its
    /// vote in a joint change, and is not known to differ. The choice among equal logs varies by group, so that not all
    /// groups move to one node.
    pub(super) fn successor(
        &self,
        now: Now,
        config: &NodeConfig,
        peers: &Peers,
        may: impl Fn(&Progress) -> bool,
    ) -> Option<NodeId> {
        let is_fit = |at: &Progress| {
            // The engine forgets which members responded each time it checks its quorum, and sleepers do not respond.
            let follows = at.recent_active
                || at.state == ReplicationState::Replicate
                || at.matched == self.raft.last_index();
            follows
                && peers.keeps_running(now, at.node)
                && peers.has_heard_within(now, at.node, config.timing.election_min_ms())
                && self.comparing.is_sound(at.node)
                && may(at)
        };
        let others = self.raft.members().voters.iter().filter(|voter| voter.node != config.node);
        let mut fit: Vec<Progress> =
            others.filter_map(|voter| self.raft.progress(voter.node)).filter(is_fit).collect();
        let most = fit.iter().map(|at| at.matched).max()?;
        fit.retain(|at| at.matched == most);
        Some(fit[self.id().0 as usize % fit.len()].node)
    }
}
