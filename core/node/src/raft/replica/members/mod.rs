//! The members of a Raft group as this replica has applied them, and the voters that a receipt counts.
//!
//! [`crate::steering`] computes the next change towards the [`Goal`], `steps` lets the leader take it, and `catch_up`
//! says whether this replica may serve, and reports its progress.

pub(super) mod catch_up;
mod steps;

use storage::ReadRows;
use types::{Acks, Entry, GroupId, Members, Replica, Role, topology::NodeState};

use self::catch_up::CatchUp;
use super::LocalReplica;
use crate::{
    api::{Fatal, NodeEvent},
    engine::EngineContext,
    goal::Goal,
};

/// What one replica keeps about its group's members.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The members in the checkpoint, and those of each later change. Each change requests a checkpoint, which keeps
    /// the list short.
    history: Vec<Members>,
    replaced: Option<ReplacedMembers>,
    pub(super) catch_up: CatchUp,
    /// Term and index of the members with which this leader last tried to transfer its leadership before its demotion.
    transfer_tried: Option<(u64, u64)>,
}

/// The members before the last change. A change takes effect when it is applied, so they can commit later entries too.
#[derive(Debug)]
struct ReplacedMembers {
    members: Members,
    /// The commit index when this replica applied the change.
    commit_index: u64,
    /// The end of the log at that time.
    last_index: u64,
}

impl Membership {
    /// The state of a replica that starts from a checkpoint with these members.
    pub(super) fn new(members: Members, own: Replica) -> Membership {
        let catch_up = CatchUp::new(members.all_voters().any(|voter| voter == own));
        Membership { history: vec![members], replaced: None, catch_up, transfer_tried: None }
    }

    /// Position in `history` of the members at an index.
    fn position_at(&self, index: u64) -> usize {
        self.history.partition_point(|members| members.index <= index).saturating_sub(1)
    }

    /// The members at an index from the checkpoint on.
    pub fn at(&self, index: u64) -> &Members {
        &self.history[self.position_at(index)]
    }

    /// Checks that the consensus engine counts the members that this replica has applied last.
    pub fn check_invariants(&self, counted: &Members) {
        assert_eq!(self.history.last().map(|members| members.index), Some(counted.index));
    }

    /// Forgets the members that were replaced before a checkpoint's index.
    pub fn checkpointed(&mut self, index: u64) {
        let replaced = self.position_at(index);
        self.history.drain(..replaced);
    }
}

/// The members in this node's rows of a group.
pub(crate) fn stored(context: &EngineContext<'_>, group: GroupId) -> Result<Members, Fatal> {
    let stored = keyspace::members::read(&*context.store, group)?;
    Ok(stored.unwrap_or_else(|| context.directory.first_members(group)))
}

/// The acknowledgements of a read that a quorum of these members confirmed.
pub(crate) fn confirmed_by(members: &Members) -> Acks {
    let quorum = members.quorum_size();
    Acks { required: quorum, got: quorum, of: members.larger_set().len() as u32, durable: 0 }
}

impl LocalReplica {
    /// This replica as a member. An added replica does not have its disk's ID.
    pub(crate) fn own(&self) -> Replica {
        self.raft.own()
    }

    /// The members that the group moves towards.
    pub(crate) fn goal<'a>(&self, context: &EngineContext<'a>) -> Goal<'a> {
        context.goal(self.id())
    }

    /// Whether this replica leaves its group.
    pub fn is_moving_away(&self, context: &EngineContext<'_>) -> bool {
        let goal = self.goal(context);
        let state = goal.state_of(self.own());
        state == Some(NodeState::Leaving) || (goal.is_placed() && state != Some(NodeState::Active))
    }

    /// The members at an index from the checkpoint on.
    pub(crate) fn members_at(&self, index: u64) -> &Members {
        self.membership.at(index)
    }

    /// The acknowledgements of an answer for which no other replica was contacted.
    pub(crate) fn local_acks(&self) -> Acks {
        Acks { required: 0, got: 0, of: self.raft.members().voter_count(), durable: 0 }
    }

    /// The members whose quorum committed the entry at this index and term, which this replica has just applied.
    pub fn committers(&self, index: u64, term: u64) -> &Members {
        let current = self.raft.members();
        let Some(replaced) = &self.membership.replaced else { return current };
        let is_earlier = if self.raft.role() == Role::Leader && self.raft.term() == term {
            index <= replaced.commit_index
        } else {
            // Another leader may have counted either set. The receipt claims only the smaller quorum. A later entry
            // reaches each disk together with a commit index that covers the change, so only the new set commits it.
            index <= replaced.last_index && replaced.members.quorum_size() <= current.quorum_size()
        };
        if is_earlier { &replaced.members } else { current }
    }

    /// Follows an applied entry that may have changed the members. An outdated change has no effect.
    pub(super) fn apply_members(
        &mut self,
        context: &mut EngineContext<'_>,
        entry: &Entry,
    ) -> Result<(), Fatal> {
        let members = stored(context, self.id())?;
        if members.index != entry.index {
            return Ok(());
        }
        self.membership.replaced = Some(ReplacedMembers {
            members: self.raft.members().clone(),
            commit_index: self.raft.commit_index(),
            last_index: self.raft.last_index(),
        });
        self.raft.apply_members(&members);
        // A snapshot must list its receiver, and a node reports only members that survive a crash.
        self.request_checkpoint();
        self.record_members(context, members);
        Ok(())
    }

    /// Follows the members of an installed snapshot.
    pub(crate) fn members_installed(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let members = stored(context, self.id())?;
        if self.membership.history.last() != Some(&members) {
            self.membership.replaced = None;
            self.record_members(context, members);
        }
        self.membership.checkpointed(context.store.state(self.id()).applied_index);
        Ok(())
    }

    fn record_members(&mut self, context: &mut EngineContext<'_>, members: Members) {
        debug_assert!(self.membership.history.last().is_none_or(|last| last.index <= members.index));
        self.membership.history.push(members.clone());
        self.comparing.members_changed(&members);
        self.follow_catch_up(context);
        context.event(NodeEvent::MembersChanged { group: self.id(), members: Box::new(members) });
    }

    /// The index that a majority of the standby replicas has stored, as far as this leader knows.
    pub(crate) fn standby_index(&self, goal: Goal<'_>) -> u64 {
        let is_member = |node| {
            let member = self.raft.members().all().find(|member| member.node == node);
            member.is_some_and(|member| goal.state_of(member).is_some())
        };
        let stored = |node| self.raft.progress(node).filter(|_| is_member(node)).map_or(0, |at| at.matched);
        let mut indexes = Vec::from_iter(goal.standby_nodes().map(stored));
        indexes.sort_unstable_by(|one, other| other.cmp(one));
        // The replicas that the placer has yet to add count too.
        let wanted = goal.standby_nodes_wanted().max(indexes.len());
        indexes.get(wanted / 2).copied().unwrap_or(0)
    }
}
