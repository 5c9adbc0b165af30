//! Requests and messages on their way to the [`Fallback`] of a Raft shard.
//!
//! A shard has a fallback once its contract degrades, it has provisional writes or their records, or a request or a peer
//! needs one. Other shards pay nothing for the feature.

use keyspace::provisional::Records;
use storage::ReadRows;
use types::{Degraded, GroupId, NodeId, Now, SessionToken, contract::OnPartition};
use wire::message::ProvisionalSync;

use super::waiting::{Origin, Place};
use crate::{
    api::Fatal,
    degrade::{Fallback, Step},
    node::Node,
};

impl Node {
    /// Time and reason of the degradation of a shard's replica on this node, while it lasts.
    pub fn degraded(&self, group: GroupId) -> Option<&Degraded> {
        self.fallbacks.get(&group)?.degraded()
    }

    /// Starts the fallbacks that the contracts or the disk require.
    pub(crate) fn start_fallbacks(&mut self, now: Now) -> Result<(), Fatal> {
        let shards = self.router.directory.values().flat_map(|keyspace| {
            keyspace.groups().map(|group| (group, keyspace.contract.on_partition == OnPartition::Degrade))
        });
        for (group, degrades) in shards.collect::<Vec<_>>() {
            let (log, store) = (group.provisional_log(), &self.disk.store);
            let has_log = self.disk.unclaimed.contains_key(&log) || store.state(log).applied_index > 0;
            if degrades || has_log || Records::of(store, group).is_open()? {
                self.start_fallback(now, group)?;
            }
        }
        Ok(())
    }

    /// Offers a request to the fallback of its shard. Returns whether the Raft group is to take the request.
    pub(super) fn route_to_fallback(&mut self, now: Now, id: u64, group: GroupId) -> Result<bool, Fatal> {
        let Some(waiting) = self.router.requests.get(id) else { return Ok(false) };
        let is_clients = matches!(waiting.origin, Origin::Client { .. } | Origin::Gather { .. });
        let may_degrade = waiting.request.options.may_degrade && self.fallbacks.contains_key(&group);
        if !is_clients || !may_degrade && !waiting.request.op.is_for_fallback() {
            return Ok(true);
        }
        let (request, deadline_ms) = (waiting.request.clone(), waiting.deadline_ms);
        self.start_fallback(now, group)?;
        let step = self.with_fallback(now, group, |fallback, host, replica| {
            fallback.take(host, replica, (id, deadline_ms), &request)
        })?;
        let is_rafts = matches!(step, Step::Raft | Step::RaftWith(_));
        match step {
            Step::RaftWith(request) => self.router.requests.replace(id, *request),
            Step::Accepted => self.router.requests.place(id, Place::Provisional(group)),
            Step::Raft | Step::Done => {}
        }
        Ok(is_rafts)
    }

    pub(super) fn step_fallback(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        sync: &ProvisionalSync,
    ) -> Result<(), Fatal> {
        self.start_fallback(now, group)?;
        if !self.fallbacks.contains_key(&group) {
            return Ok(());
        }
        self.with_fallback(now, group, |fallback, host, replica| fallback.step(host, replica, from, sync))
    }

    pub(crate) fn poll_fallbacks(&mut self, now: Now) -> Result<(), Fatal> {
        for group in self.fallbacks.keys().copied().collect::<Vec<_>>() {
            self.router.more_to_do |= self.with_fallback(now, group, Fallback::poll)?;
        }
        Ok(())
    }

    /// Number of a session's provisional writes that have no outcome in the state behind a response, if there are any.
    /// `seen` names that state. A record that cannot be read counts as pending.
    pub(super) fn pending_of(
        &self,
        keyspace: &str,
        session: &SessionToken,
        seen: &SessionToken,
    ) -> Option<u64> {
        let mut pending = 0_u64;
        for (log, writes) in session.vectors() {
            let is_read = |group: &GroupId| {
                seen.seen(*group) > 0 && self.raft.get(*group).is_some_and(|own| own.name() == keyspace)
            };
            let Some(group) = log.provisional_log_of().filter(is_read) else { continue };
            for last in writes.dots() {
                let reconciled = Records::of(&self.disk.store, group).reconciled(last.actor).unwrap_or(0);
                pending = pending.saturating_add(last.counter.saturating_sub(reconciled));
            }
        }
        (pending > 0).then_some(pending)
    }
}
