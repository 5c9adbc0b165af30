//! The entries after a snapshot, which the leader keeps until the snapshot's receiver has caught up.
//!
//! Guarantee G-COPY-ONCE: a replica that needs a snapshot gets one, and then the entries since that snapshot.
//!
//! Entries that leave the log cache go to the group's [`Spool`]. The write-ahead log does not keep them: its segments
//! also have the entries of all other groups, and a restart reads them all into memory.

use std::collections::BTreeMap;

use raft_group::RaftGroup;
use types::{GroupId, NodeId};

use super::{
    follower::LaggingFollower,
    spool::{Spool, SpoolFiles},
};
use crate::{
    api::long_jobs::SpoolResult,
    engine::EngineContext,
    raft::{RaftGroups, group::Group},
};

/// Most bytes of all spools that wait in memory behind running writes.
const DELAYED_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The followers that catch up with the groups that this node leads.
#[derive(Debug, Default)]
pub(crate) struct CatchUps {
    groups: BTreeMap<GroupId, GroupCatchUp>,
    files: SpoolFiles,
}

/// Invariant: the spool has the entries between [`RaftGroup::log_start`] and [`RaftGroup::cache_start`].
#[derive(Debug, Default)]
struct GroupCatchUp {
    followers: BTreeMap<NodeId, LaggingFollower>,
    spool: Spool,
}

impl GroupCatchUp {
    /// Keeps exactly the entries that a follower can still use.
    fn trim(&mut self, raft: &mut RaftGroup, files: &mut SpoolFiles) {
        let kept = self.followers.iter().filter(|(_, follower)| !follower.is_given_up());
        let needed_after = kept.filter_map(|(node, _)| raft.needed_after(*node)).min();
        raft.spool_after(needed_after);
        self.spool.trim(raft.log_start(), files);
    }

    fn follow(&mut self, context: &EngineContext<'_>, group: &mut Group) {
        // The engine sends no snapshot to any member whose log reaches the spool, so each of them must be served.
        for node in group.raft.members().all().map(|member| member.node) {
            if group.raft.next_spooled(node).is_some() && context.peers.seems_there(context.now, node) {
                self.followers.entry(node).or_insert_with(|| LaggingFollower::new(context.now.mono_ms, 0));
            }
        }
        self.followers.retain(|node, follower| {
            let progress = group.raft.progress(*node);
            let stays = progress.is_some_and(|at| follower.follow(context, group, &self.spool, &at));
            group.raft.limit_appends(*node, stays && follower.lags());
            stays
        });
        group.pace.limit_writes(self.followers.values().filter_map(LaggingFollower::write_rate).min());
    }

    fn begin_reads(&mut self, context: &mut EngineContext<'_>, group: &Group) {
        for (node, follower) in self.followers.iter_mut().filter(|(_, follower)| !follower.is_reading) {
            let next = group.raft.next_spooled(*node);
            follower.is_reading =
                next.is_some_and(|index| self.spool.begin_read(context, group.id(), *node, index));
        }
    }
}

impl CatchUps {
    /// Begins to keep the entries after a snapshot. They are all in the cache, since the snapshot is the last checkpoint.
    pub(super) fn begin(&mut self, context: &EngineContext<'_>, group: &mut Group, to: NodeId, index: u64) {
        group.raft.snapshot_begun(to, index);
        types::planted!(if context.has_bug(types::Planted::LogEndsDuringCopy) {
            return;
        });
        let follower = self.groups.entry(group.id()).or_default().followers.entry(to).or_default();
        *follower = LaggingFollower::new(context.now.mono_ms, follower.overflows);
    }

    /// Ends the catch-ups of a group that has stopped, or has another leader.
    pub fn end(&mut self, group: &mut Group) {
        let Some(mut own) = self.groups.remove(&group.id()) else { return };
        own.spool.clear(&mut self.files);
        own.followers.keys().for_each(|node| group.raft.limit_appends(*node, false));
        group.raft.spool_after(None);
        group.pace.limit_writes(None);
    }

    /// Whether another leader of the group would have to repeat a copy.
    pub fn is_under_way(&self, id: GroupId) -> bool {
        self.groups.get(&id).is_some_and(|own| own.followers.values().any(LaggingFollower::needs_this_leader))
    }

    /// Shortens a group's log cache as [`RaftGroup::compact`] does, and spools the entries that are still needed.
    pub fn compact(&mut self, group: &mut Group, bytes_max: u64, lagging_bytes_max: u64) {
        let Some(own) = self.groups.get_mut(&group.id()) else {
            let spooled = group.raft.compact(bytes_max, lagging_bytes_max);
            assert!(spooled.is_empty(), "only a catch-up has a spool");
            return;
        };
        own.trim(&mut group.raft, &mut self.files);
        own.spool.extend(group.raft.compact(bytes_max, lagging_bytes_max));
    }

    /// The group with the largest size, if the sum of all sizes exceeds a limit.
    fn largest_above(&self, bytes_max: u64, size: impl Fn(&Spool) -> u64) -> Option<GroupId> {
        let sizes = || self.groups.iter().map(|(id, own)| (size(&own.spool), *id));
        let is_above = sizes().map(|(bytes, _)| bytes).sum::<u64>() > bytes_max;
        is_above.then(|| sizes().max()).flatten().map(|(_, id)| id)
    }
}

impl RaftGroups {
    /// Size of all spools. Their space returns when the copies end.
    pub fn spooled_bytes(&self) -> u64 {
        self.catch_ups.groups.values().map(|own| own.spool.bytes_after(0)).sum()
    }

    /// Follows the followers' progress, enforces the limits of the spools, and starts their jobs.
    pub(super) fn tick_catch_ups(&mut self, context: &mut EngineContext<'_>) {
        // The spools never take more space than they leave to spare, so they cause no refusal of a write.
        let spare_bytes = context.space.least_spare_bytes(|_| false);
        while let Some(id) = self
            .catch_ups
            .largest_above(spare_bytes, |spool| spool.bytes_after(0))
            .or_else(|| self.catch_ups.largest_above(DELAYED_BYTES_MAX, Spool::delayed_bytes))
        {
            self.discard_spool(id);
        }
        let CatchUps { groups, files } = &mut self.catch_ups;
        groups.retain(|id, own| {
            let group = self.groups.get_mut(*id).expect("a group's catch-ups end when it stops");
            own.follow(context, group);
            own.trim(&mut group.raft, files);
            own.spool.begin_write(context, *id, files);
            own.begin_reads(context, group);
            !own.followers.is_empty()
        });
        files.remove_unneeded(context);
    }

    /// Drops a group's spool. A learner's copy begins again at once, beside slower writes. A voter's copy continues,
    /// since its next snapshot then needs fewer blocks.
    fn discard_spool(&mut self, id: GroupId) {
        let (Some(own), Some(group)) = (self.catch_ups.groups.get_mut(&id), self.groups.get_mut(id)) else {
            unreachable!("the caller found the spool, and its group runs");
        };
        group.raft.spool_after(None);
        own.spool.clear(&mut self.catch_ups.files);
        let is_cut_off = |node: NodeId| group.raft.needed_after(node).is_none();
        for (node, follower) in &mut own.followers {
            follower.overflows = follower.overflows.saturating_add(is_cut_off(*node).into());
        }
        let ended = self
            .sending
            .drop_where(|at, to| at == id && is_cut_off(to) && !group.raft.members().is_voter(to));
        self.report_ended(ended);
    }

    /// Takes the result of a spool's job, which may have outlasted its spool or its group.
    pub(in crate::raft) fn on_spool_job_done(
        &mut self,
        context: &mut EngineContext<'_>,
        id: GroupId,
        result: SpoolResult,
    ) {
        let own = self.catch_ups.groups.get_mut(&id);
        match result {
            SpoolResult::Written { file, batches } => {
                match (own.filter(|own| own.spool.is_writing(file)), batches) {
                    (Some(own), Some(batches)) => own.spool.finish_write(batches),
                    (Some(_), None) => {
                        self.catch_ups.files.release(file);
                        self.discard_spool(id);
                    }
                    (None, _) => self.catch_ups.files.release(file),
                }
            }
            SpoolResult::Read { to, file, entries } => {
                let Some((own, group)) = own.zip(self.groups.get_mut(id)) else { return };
                own.followers.entry(to).and_modify(|follower| follower.is_reading = false);
                match entries {
                    _ if !own.spool.has_file(file) => {}
                    Some(entries) => {
                        types::mark!("spooled_entries_sent");
                        group.raft.send_spooled(to, entries);
                        own.begin_reads(context, group);
                    }
                    None => self.discard_spool(id),
                }
            }
            SpoolResult::Removed => {}
        }
    }
}
