//! The node's part in the list of [lost writes](crate::raft::parts::lost_writes), which depends on each group's early
//! acknowledgements and its freeze.

use storage::{ReadRows, Store, StoreError, wal::RecoveredGroup};
use types::{Entry, GroupId, NodeId, Role};
use wire::message::RaftMessage;

use crate::{
    api::{Fatal, lost_writes::LostWrite},
    engine::EngineContext,
    raft::{group::Group, groups::RaftGroups, parts::lost_writes::report::uncommitted},
};

impl Group {
    /// Whether this leader may still have to list a bound for its term.
    pub(in crate::raft) fn owes_lost_bound(&self) -> bool {
        self.early.is_open() && self.id() != GroupId::META && !self.lost.is_bound_recorded(self.raft.term())
    }

    /// The reshard that must wait for this leader's handovers.
    pub(in crate::raft) fn owed_handover(&self) -> Option<u64> {
        let reshard =
            self.freeze.frozen_for().filter(|_| self.early.is_open() && self.raft.role() == Role::Leader)?;
        (!self.lost.has_handed_over(self.raft.term(), reshard)).then_some(reshard)
    }

    /// Forgets the early-acknowledged writes and the listed writes whose index is applied. Called on every tick.
    pub(in crate::raft) fn forget_applied(&mut self, store: &Store) {
        if self.lost.has_listed() || !self.early.is_empty() {
            let applied = store.state(self.id()).applied_index;
            self.lost.applied(applied);
            self.early.applied(applied);
        }
    }

    /// The unlisted writes among these entries that this node may have acknowledged early.
    fn unlisted_writes<'a>(&self, node: NodeId, doomed: impl Iterator<Item = &'a Entry>) -> Vec<LostWrite> {
        self.lost
            .unlisted(node, &self.replica, doomed, |entry| self.early.has_answered(entry.index, entry.term))
    }
}

impl RaftGroups {
    /// Whether an append must wait, since it would overwrite unlisted writes that this node may have acknowledged. This
    /// call requests their listing, and the append's sender repeats the append.
    pub(super) fn list_before_append(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        append: &RaftMessage,
    ) -> bool {
        let Some(group) = self.groups.get(id) else { return false };
        types::planted!(if context.has_bug(types::Planted::LostForgottenAtAppend) {
            return false;
        });
        let doomed = group.unlisted_writes(context.config.node, group.raft.overwritten_by(append));
        self.list_first(context, id, &doomed)
    }

    /// Lists the early writes that a snapshot or an erasure removes: all in the log that are not known to be committed.
    /// Returns whether any of them is not listed yet.
    pub(crate) fn list_uncommitted(&mut self, context: &mut EngineContext<'_>, id: GroupId) -> bool {
        let Some(group) = self.groups.get(id) else { return false };
        let doomed = group.unlisted_writes(context.config.node, uncommitted(&group.raft));
        self.list_first(context, id, &doomed)
    }

    fn list_first(&mut self, context: &mut EngineContext<'_>, id: GroupId, doomed: &[LostWrite]) -> bool {
        if !doomed.is_empty() {
            self.groups
                .get_mut(id)
                .expect("the caller found it")
                .lost
                .report(context, id, &self.lost, doomed);
        }
        !doomed.is_empty()
    }

    /// Writes on the list, as of the last check.
    pub fn lost_writes(&self) -> u64 {
        self.lost.writes()
    }

    /// Items of all kinds on the list, as of the last check.
    pub fn lost_items(&self) -> u64 {
        self.lost.items()
    }

    /// Handles the meta group's answer to a group's report, or else to a decision.
    pub fn on_lost_report(&mut self, group: Option<GroupId>, is_taken: bool) {
        let Some(group) = group else { return self.lost.on_decision() };
        if let Some(group) = self.groups.get_mut(group) {
            group.lost.on_report(is_taken);
        }
    }

    /// Decides the items of the list that this node can decide. Called on every tick.
    pub fn decide_lost(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.lost.decide(context, |context, id| {
            let deciding = if context.goal(id).is_placed() { id } else { GroupId::META };
            self.groups.get(deciding).is_some_and(|group| group.raft.role() == Role::Leader)
        })
    }

    /// Keeps the bounds and the handovers of the groups that this node leads up to date. Called on every tick.
    pub fn bound_lost(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let due = self
            .groups
            .awake()
            .filter(|group| group.early.is_open() && group.lost.is_bound_due(context.now, group));
        for id in Vec::from_iter(due.map(|group| group.id())) {
            let group = self.groups.get_mut(id).expect("its id was just listed");
            group.lost.check_bound(context, &group.replica)?;
        }
        let frozen = self.groups.awake().filter_map(|group| Some((group.id(), group.owed_handover()?)));
        for (id, reshard) in Vec::from_iter(frozen) {
            let group = self.groups.get_mut(id).expect("its id was just listed");
            if !group.owes_lost_bound() {
                group.lost.hand_over(context, &group.replica, reshard)?;
            }
        }
        Ok(())
    }

    /// Handles the meta group's answer to a bound, or to its removal.
    pub fn on_lost_bound(&mut self, group: GroupId, is_taken: bool) {
        if let Some(group) = self.groups.get_mut(group) {
            group.lost.on_bound(is_taken);
        }
    }

    /// Finds this node's lost writes in the groups that have ended. Call it before their logs are dropped. `stopped` gives
    /// the log of a group that does not run.
    pub fn collect_replaced<'a>(
        &mut self,
        store: &Store,
        node: NodeId,
        has_ended: impl Fn(GroupId) -> bool,
        stopped: impl Fn(GroupId) -> Option<&'a RecoveredGroup>,
    ) -> Result<(), StoreError> {
        let running = |id| self.groups.get(id).map(|group| group.raft());
        let has_answered = |id, entry: &Entry| {
            self.groups.get(id).is_some_and(|group| group.early.has_answered(entry.index, entry.term))
        };
        self.lost.collect_replaced(store, node, has_ended, stopped, running, has_answered)
    }

    /// Whether the log of a group that has ended must stay on disk.
    pub fn owes_lost_writes(&self, group: GroupId) -> bool {
        self.lost.owes_lost_writes(group)
    }
}
