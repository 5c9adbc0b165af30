//! The [`Fallback`]s that run beside Raft shards.
//!
//! A shard has a fallback once its contract degrades, it has provisional writes or their records, or a request or a
//! peer needs one. Other shards pay nothing for the feature. An idle fallback is polled only after a call, and after a
//! turn of its Raft group.

use storage::{ReadRows, wal::RecoveredGroup};
use types::{Degraded, GroupId};

use super::Engines;
use crate::{
    api::{Fatal, participation::Participation},
    degrade::{self, Fallback},
    directory::Directory,
    engine::EngineContext,
};

impl Engines {
    pub fn has_fallback(&self, group: GroupId) -> bool {
        self.fallbacks.contains_key(&group)
    }

    /// Shards whose fallback needs a poll.
    pub fn due_fallbacks(&self) -> Vec<GroupId> {
        self.due_fallbacks.iter().copied().collect()
    }

    /// Gives a Raft group its turn, which its fallback must then follow.
    pub fn poll_raft(&mut self, context: &mut EngineContext<'_>, group: GroupId) -> Result<(), Fatal> {
        if self.has_fallback(group) {
            self.due_fallbacks.insert(group);
        }
        self.raft.poll(context, group)
    }

    /// Polls a fallback. Returns whether it gave requests to the router.
    pub fn poll_fallback(
        &mut self,
        context: &mut EngineContext<'_>,
        standing: Participation,
        group: GroupId,
    ) -> Result<bool, Fatal> {
        let submitted = self.with_fallback(context, standing, group, Fallback::poll)?;
        if self.fallbacks[&group].is_idle() {
            self.due_fallbacks.remove(&group);
        }
        Ok(submitted)
    }

    /// Time and reason of a shard's degradation, while it lasts.
    pub fn degraded(&self, group: GroupId) -> Option<&Degraded> {
        self.fallbacks.get(&group)?.degraded()
    }

    /// Keyspace, number and group of a shard, if it is a Raft shard on this node and has no fallback.
    pub fn shard_without_fallback(
        &self,
        directory: &Directory,
        group: GroupId,
    ) -> Option<(String, u32, GroupId)> {
        let name = self.raft.get(group).filter(|_| !self.has_fallback(group))?.name();
        let first = directory.get(name)?.group;
        Some((name.to_owned(), (group.0 - first.0) as u32, group))
    }

    /// Starts the fallback of a shard from its recovered provisional log.
    pub fn start_fallback(
        &mut self,
        context: &mut EngineContext<'_>,
        shard: (String, u32, GroupId),
        log: Option<RecoveredGroup>,
    ) -> Result<(), Fatal> {
        let (.., group) = shard;
        self.fallbacks.insert(group, Fallback::start(context, shard, log)?);
        self.due_fallbacks.insert(group);
        Ok(())
    }

    /// Lets a running fallback catch up with its Raft replica, and then calls it.
    pub fn with_fallback<T>(
        &mut self,
        context: &mut EngineContext<'_>,
        standing: Participation,
        group: GroupId,
        call: impl FnOnce(&mut Fallback, &mut EngineContext<'_>, &degrade::Replica) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        let raft = self.raft.get(group).expect("a fallback runs beside its Raft group");
        let replica = degrade::Replica {
            leader: raft.raft().leader(),
            is_sound: standing == Participation::Member && raft.differs().is_none(),
            is_behind: raft.known_index() > context.store.state(group).applied_index,
            state: raft.goal(context).state_of(raft.own()),
            has_vote: raft.raft().is_voter(),
            are_members_durable: raft.raft().are_members_durable(),
            facts: self.raft.watch_facts(context.store, context.config, context.now, group),
        };
        let fallback = self.fallbacks.get_mut(&group).expect("the caller started it");
        self.due_fallbacks.insert(group);
        fallback.follow(context, &replica, raft.raft().members())?;
        call(fallback, context, &replica)
    }

    /// Notifies a shard's fallback that a request was answered.
    pub fn forget_provisional(&mut self, group: GroupId, id: u64) {
        if let Some(fallback) = self.fallbacks.get_mut(&group) {
            fallback.forget(id);
        }
    }

    /// Notifies a shard's fallback that its proposal to reconcile a write ended.
    pub fn on_reconcile_ended(&mut self, group: GroupId) {
        if let Some(fallback) = self.fallbacks.get_mut(&group) {
            fallback.on_proposal_ended();
        }
    }
}
