//! Status of a group for observers.

use std::fmt;

use raft::{ProgressState, StateRole};
use types::{NodeId, Replica, Role};

use crate::group::RaftGroup;

/// A group's state on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// Role of this node; a pre-candidate counts as a candidate.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The node that this node voted for in the term. After a restart, it is unknown unless it is a member.
    pub vote: Option<NodeId>,
    /// Leader of the term, if it is known.
    pub leader: Option<NodeId>,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Highest index in the log, durable or not.
    pub last_index: u64,
    /// Highest index known to be durable here.
    pub persisted_index: u64,
    /// Lowest index in memory; `last_index + 1` if there is none.
    pub first_index: u64,
    /// Size of the cached entries in bytes, with their overhead.
    pub log_bytes: u64,
    /// Size of the entries above the applied index in bytes, with their overhead.
    pub unapplied_bytes: u64,
    /// The voters, in order. During a joint change, the voters that leave follow the others.
    pub voters: Vec<NodeId>,
    /// The leader's view of every member; empty on other nodes.
    pub progress: Vec<Progress>,
}

/// The leader's view of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member.
    pub node: NodeId,
    /// Whether it counts for no quorum.
    pub is_learner: bool,
    /// Highest index known to be durable there.
    pub matched: u64,
    /// Next index to send.
    pub next: u64,
    /// How the leader sends to it.
    pub state: ReplicationState,
    /// Whether a message from it arrived since the leader's last quorum check.
    pub recent_active: bool,
}

impl Progress {
    /// The entries that the member lacks of a log that ends at `last_index`. A new leader knows no `matched` of a
    /// member that has not responded. It then counts only the entries from its probe on, and not the whole log.
    pub fn lag_entries(&self, last_index: u64) -> u64 {
        let is_unknown = self.matched == 0 && self.state == ReplicationState::Probe;
        last_index.saturating_sub(if is_unknown { self.next.saturating_sub(1) } else { self.matched })
    }
}

/// How a leader sends to a member. A status shows the name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationState {
    /// The leader determines where the member's log ends.
    Probe,
    /// The leader sends new entries at once.
    Replicate,
    /// The member needs a snapshot first.
    Snapshot,
}

impl fmt::Display for ReplicationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReplicationState::Probe => "probe",
            ReplicationState::Replicate => "replicate",
            ReplicationState::Snapshot => "snapshot",
        })
    }
}

impl RaftGroup {
    /// Role of this node; a pre-candidate counts as a candidate.
    pub fn role(&self) -> Role {
        role(self.engine.raft.state)
    }

    /// Current term.
    pub fn term(&self) -> u64 {
        self.engine.raft.term
    }

    /// Size of the cached entries in bytes, with their overhead.
    pub fn log_bytes(&self) -> u64 {
        self.engine.store().bytes()
    }

    /// Highest index known to be committed.
    pub fn commit_index(&self) -> u64 {
        self.engine.raft.raft_log.committed
    }

    /// Highest index in the log, durable or not.
    pub fn last_index(&self) -> u64 {
        self.engine.raft.raft_log.last_index()
    }

    /// Highest index that is known to be durable here.
    pub fn persisted_index(&self) -> u64 {
        self.engine.raft.raft_log.persisted
    }

    /// The first index of the current term in the log, if it is in memory.
    pub fn first_index_of_term(&self) -> Option<u64> {
        let (raft, cache) = (&self.engine.raft, self.engine.store());
        let mut first = None;
        let mut index = raft.raft_log.last_index();
        while index > cache.start().index && raft.raft_log.term(index).ok() == Some(raft.term) {
            first = Some(index);
            index -= 1;
        }
        first
    }

    /// Highest applied index.
    pub fn applied_index(&self) -> u64 {
        self.engine.store().applied()
    }

    /// Whether a snapshot was accepted and its installation is not durable yet.
    pub fn is_installing(&self) -> bool {
        self.installing()
    }

    /// Whether the log on disk is known to lead up to the applied state. This is false from the acceptance of a
    /// snapshot until the write that empties the log is durable. It is also false after a recovery that found such
    /// an installation interrupted, until the same write.
    pub fn log_follows_checkpoint(&self) -> bool {
        self.reset_first.is_none() && self.reset_outstanding.is_none() && !self.installing()
    }

    /// The group's current state.
    pub fn status(&self) -> GroupStatus {
        let raft = &self.engine.raft;
        let cache = self.engine.store();
        GroupStatus {
            role: role(raft.state),
            term: raft.term,
            vote: self.node_of(raft.vote),
            leader: self.leader(),
            commit: raft.raft_log.committed,
            applied: cache.applied(),
            last_index: raft.raft_log.last_index(),
            persisted_index: raft.raft_log.persisted,
            first_index: cache.start().index + 1,
            log_bytes: cache.bytes(),
            unapplied_bytes: self.unapplied_bytes(),
            voters: self.members.all_voters().map(|voter| voter.node).collect(),
            progress: self.members.all().filter_map(|member| self.progress_of(member)).collect(),
        }
    }

    /// Number of voters of both sets that have the entry at `index` durably, as the leader knows. The leader counts
    /// itself only after its own write. 0 on other nodes.
    pub fn matched_count(&self, index: u64) -> u32 {
        let progress = self.members.all_voters().filter_map(|voter| self.progress_of(voter));
        progress.filter(|progress| progress.matched >= index).count() as u32
    }

    /// The leader's view of a member; `None` on other nodes.
    pub fn progress(&self, node: NodeId) -> Option<Progress> {
        self.progress_of(Replica { node, id: self.members.replica_of(node)? })
    }

    fn progress_of(&self, member: Replica) -> Option<Progress> {
        let raft = &self.engine.raft;
        if raft.state != StateRole::Leader {
            return None;
        }
        let progress = raft.prs().get(member.id.0)?;
        let state = match progress.state {
            ProgressState::Probe => ReplicationState::Probe,
            ProgressState::Replicate => ReplicationState::Replicate,
            ProgressState::Snapshot => ReplicationState::Snapshot,
        };
        Some(Progress {
            node: member.node,
            is_learner: self.members.learners.contains(&member),
            matched: progress.matched,
            next: progress.next_idx,
            state,
            recent_active: member == self.own || progress.recent_active,
        })
    }
}

impl fmt::Debug for RaftGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftGroup").field("group", &self.group).field("status", &self.status()).finish()
    }
}

fn role(state: StateRole) -> Role {
    match state {
        StateRole::Leader => Role::Leader,
        StateRole::Follower => Role::Follower,
        StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
    }
}
