//! Transfer of leadership. It happens:
//!
//! - on an operator's request
//! - before a node stops, so that writes do not wait for an election (G-PROMPT)
//! - before the leader loses its vote (`members`)
//! - to the `preferred` leader, or away from a `slow_log` or a state that differs
//! - when the leader's disk is full, since other nodes may have room, and the leader cannot even apply the entries that
//!   they commit until its own log has them

use raft_group::Progress;
use types::{GroupId, NodeId, Now, Problem, Role};

use crate::{
    api::{NodeConfig, NodeEvent, space_level::SpaceLevel},
    engine::EngineContext,
    members::Peers,
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        replica::slow_log::{self, LeadershipTransfers, SLOW_DURING_COPY_US, SLOW_US},
    },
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
                group.replica.transfer_as_chosen(to);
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
                group.replica.raft.transfer_leader(to);
            }
        }
        // Persist the commit index: this node may be the first to restart, with no peer to learn it from.
        self.groups.values_mut().for_each(|group| group.replica.raft.write_commit());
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
                self.groups.get_mut(id).expect("it was just found").replica.raft.transfer_leader(to);
            }
        }
    }

    /// Leadership transfers because this node's log is slow.
    pub fn hand_overs(&self) -> LeadershipTransfers {
        self.slow_log
    }

    /// Transfers the leadership of this node's groups if its log takes `own_us` to sync, and others are much faster.
    pub fn transfer_when_slow(&mut self, context: &mut EngineContext<'_>, own_us: Option<u64>) {
        let Some(own_us) = own_us.filter(|own_us| *own_us >= SLOW_US) else { return };
        // A log that waits for disk space is handled separately.
        if context.room() < SpaceLevel::Everything {
            return;
        }
        let fast = slow_log::faster_peers(context, own_us);
        let settled = self.groups.awake().filter(|group| group.may_yield_for_speed(context.now));
        let movable =
            settled.filter(|group| own_us >= SLOW_DURING_COPY_US || !self.catch_ups.is_under_way(group.id()));
        let moves = movable.filter_map(|group| {
            let is_ready =
                |at: &Progress| fast.contains_key(&at.node) && at.matched >= group.raft.commit_index();
            Some((group.id(), group.successor(context.now, context.config, context.peers, is_ready)?))
        });
        for (id, to) in moves.collect::<Vec<_>>() {
            let group = self.groups.get_mut(id).expect("its id was just listed");
            group.replica.yield_for_speed(context.now, to);
            self.slow_log =
                LeadershipTransfers { count: self.slow_log.count + 1, last_ms: Some(context.now.mono_ms) };
            context.event(NodeEvent::LogIsSlow {
                group: group.id(),
                to,
                sync_us: own_us,
                to_sync_us: fast[&to],
            });
        }
    }
}
