//! Changes of the members (thesis 4.3), and the nodes behind the engine's replica IDs.
//!
//! Members take effect when their entry is applied. Two rules keep every leader and candidate within one change of the
//! newest members, whose quorums then meet its own:
//!
//! - A leader proposes a change only after it has committed an entry of its term and applied every earlier change. A
//!   members entry is therefore committed if another follows it in a log.
//! - A replica does not campaign while it has a committed change that it has not applied.
//!
//! The engine sees members entries as plain data. This module enforces both rules, and replaces the engine's
//! configuration as a whole, so a replica can follow any valid members from any earlier ones.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType};
use raft::{Changer, INVALID_ID, ProgressTracker, StateRole};
use types::members::is_members_entry;
use types::{Members, NodeId, Replica, ReplicaId, limits::NODES_MAX};

use crate::group::{APPENDS_IN_FLIGHT_MAX, RaftGroup};
use crate::propose::{ProposalPosition, ProposeError};

/// Most replicas outside the members whose nodes are remembered. A response to a forgotten replica is lost.
const STRANGERS_MAX: usize = 2 * NODES_MAX;

impl RaftGroup {
    /// The applied members. They may lack this replica, or list its node under an earlier ID.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// This replica as a member.
    pub fn own(&self) -> Replica {
        self.own
    }

    /// Whether this replica votes in the applied members.
    pub fn is_voter(&self) -> bool {
        self.members.all_voters().any(|voter| voter == self.own)
    }

    /// Whether this replica is a voter or a learner of the applied members.
    pub fn is_member(&self) -> bool {
        self.members.all().any(|member| member == self.own)
    }

    /// Whether the log has a members entry that is not applied yet.
    pub fn has_pending_members(&self) -> bool {
        self.first_pending_change().is_some()
    }

    /// Whether this replica would have the applied members again after a crash, without the help of a peer.
    pub fn are_members_durable(&self) -> bool {
        self.members.index <= self.durable_commit.max(self.engine.store().snapshot_position().index)
    }

    /// Appends an entry that replaces the applied members by `next`, whose index is ignored. The limit on unapplied
    /// entries does not apply to it.
    pub fn propose_members(&mut self, mut next: Members) -> Result<ProposalPosition, ProposeError> {
        self.check_accepts_proposals()?;
        if self.committed_in_term().is_none() || self.has_pending_members() {
            return Err(ProposeError::ChangePending);
        }
        next.index = self.members.index;
        for list in [&mut next.voters, &mut next.outgoing, &mut next.learners] {
            list.sort_unstable();
        }
        let invalid = |reason| ProposeError::InvalidMembers { reason };
        next.check().map_err(invalid)?;
        if !types::has_bug!(self.planted == Some(types::Planted::JointSkipped)) {
            self.members.check_change(&next).map_err(invalid)?;
        }
        self.append(vec![next.to_entry().into()])
    }

    /// Puts members in force. The owner calls it for each entry that took effect ([`Members::after`]), in order and
    /// before [`RaftGroup::applied`]. A leader loses its lease, and steps down if it no longer votes. The call has no
    /// effect while a snapshot is installed, because the snapshot has later members.
    ///
    /// # Panics
    ///
    /// If the members fail [`Members::check`].
    pub fn apply_members(&mut self, members: &Members) {
        if self.installing() || members.index < self.members.index || *members == self.members {
            return;
        }
        assert_eq!(members.check(), Ok(()), "applied members are valid");
        self.set_members(members.clone());
        if !types::has_bug!(self.planted == Some(types::Planted::LeaseOutlivesChange)) {
            self.read_lease.end();
        }
        let is_voter = self.is_voter();
        let raft = &mut self.engine.raft;
        // The engine would let a demoted leader continue. A candidate's votes were requested of other members.
        if raft.state != StateRole::Follower && !(raft.state == StateRole::Leader && is_voter) {
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
        let mut tracker = tracker_of(members, raft.raft_log.last_index().max(1));
        for (id, progress) in tracker.iter_mut() {
            if let Some(known) = raft.prs().get(*id) {
                progress.clone_from(known);
            }
        }
        *raft.mut_prs() = tracker;
        raft.post_conf_change();
        self.settle();
    }

    /// Replaces the members outside the engine. The previous members stay addressable, since one of them may lead.
    pub(crate) fn set_members(&mut self, members: Members) {
        let previous = std::mem::replace(&mut self.members, members);
        previous.all().for_each(|replica| self.remember(replica));
    }

    /// Records the node of a replica that may need a response.
    pub(crate) fn remember(&mut self, replica: Replica) {
        if self.node_of(replica.id.0) == Some(replica.node) {
            return;
        }
        self.strangers.retain(|stranger| stranger.id != replica.id);
        if self.strangers.len() >= STRANGERS_MAX {
            let is_oldest_leader = self.strangers[0].id.0 == self.engine.raft.leader_id;
            self.strangers.remove(usize::from(is_oldest_leader));
        }
        self.strangers.push(replica);
    }

    /// The node behind one of the engine's IDs, if it is known.
    pub(crate) fn node_of(&self, id: u64) -> Option<NodeId> {
        if id == self.own.id.0 {
            return Some(self.own.node);
        }
        let Members { voters, outgoing, learners, .. } = &self.members;
        let mut known = voters.iter().chain(outgoing).chain(learners).chain(&self.strangers);
        known.find(|replica| replica.id.0 == id).map(|replica| replica.node)
    }

    /// The engine's ID of the member on another node.
    pub(crate) fn peer_id(&self, node: NodeId) -> Option<u64> {
        self.members.replica_of(node).filter(|_| node != self.own.node).map(|ReplicaId(id)| id)
    }

    /// Whether the members allow a campaign now.
    pub(crate) fn may_campaign(&self) -> bool {
        let raft = &self.engine.raft;
        // A sole voter wins at once, and the engine panics if a new leader has entries that are not durable.
        let is_written =
            || self.outstanding.is_empty() && raft.raft_log.persisted == raft.raft_log.last_index();
        self.is_voter() && !self.has_committed_change() && (!raft.prs().is_singleton() || is_written())
    }

    /// Whether a members entry is committed and not applied yet.
    pub(crate) fn has_committed_change(&self) -> bool {
        self.first_pending_change().is_some_and(|index| index <= self.engine.raft.raft_log.committed)
    }

    /// Ends a campaign once a vote's commit index has shown that the members are outdated.
    pub(crate) fn end_outdated_campaign(&mut self) {
        let is_candidate = matches!(self.engine.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if is_candidate && self.has_committed_change() {
            let term = self.engine.raft.term;
            self.engine.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Forgets a silent leader on a replica that does not vote. A voter forgets it by campaigning.
    pub(crate) fn forget_silent_leader(&mut self) {
        let raft = &mut self.engine.raft;
        if !raft.promotable() && raft.pass_election_timeout() {
            raft.leader_id = INVALID_ID;
        }
    }

    /// Index of the first members entry above the applied index.
    fn first_pending_change(&self) -> Option<u64> {
        let unstable = &self.engine.raft.raft_log.unstable;
        // The entries that the engine has not output yet replace those of the cache from their offset on.
        let cached = self.engine.store().first_pending_change().filter(|index| *index < unstable.offset);
        cached.or_else(|| {
            unstable.entries.iter().find(|entry| is_members_entry(&entry.data)).map(|entry| entry.index)
        })
    }
}

/// The engine's configuration for valid members, each of which is probed at `next_index` first.
fn tracker_of(members: &Members, next_index: u64) -> ProgressTracker {
    const VALID: &str = "the engine accepts valid members";
    let changes = |kind: ConfChangeType, replicas: &[Replica]| -> Vec<ConfChangeSingle> {
        let change = |replica: &Replica| {
            let mut change = ConfChangeSingle { node_id: replica.id.0, ..Default::default() };
            change.set_change_type(kind);
            change
        };
        replicas.iter().map(change).collect()
    };
    let mut tracker = ProgressTracker::new(APPENDS_IN_FLIGHT_MAX);
    let first = if members.is_joint() { &members.outgoing } else { &members.voters };
    let additions =
        [changes(ConfChangeType::AddNode, first), changes(ConfChangeType::AddLearnerNode, &members.learners)];
    for addition in additions.concat() {
        let (configuration, added) = Changer::new(&tracker).simple(&[addition]).expect(VALID);
        tracker.apply_conf(configuration, added, next_index);
    }
    if members.is_joint() {
        let exchange = [
            changes(ConfChangeType::RemoveNode, &members.outgoing),
            changes(ConfChangeType::AddNode, &members.voters),
        ];
        let (configuration, added) =
            Changer::new(&tracker).enter_joint(false, &exchange.concat()).expect(VALID);
        tracker.apply_conf(configuration, added, next_index);
    }
    tracker
}
