//! The entries after a snapshot, which the leader keeps until the snapshot's receiver has caught up.
//!
//! Guarantee G-COPY-ONCE: a replica that needs a snapshot gets one, and then the entries since that snapshot.
//!
//! Entries that leave the log cache go to the group's [`Spool`]. The write-ahead log does not keep them: its segments
//! also have the entries of all other groups, and a restart reads them all into memory.

use std::{collections::BTreeMap, ops::Bound};

use raft_group::RaftGroup;
use storage::spool::SpooledBatch;
use types::{Entry, GroupId, NodeId};

use super::{
    follower::LaggingFollower,
    spool::{Spool, SpoolFiles},
    transfer::{OutgoingSnapshots, TransferResult},
};
use crate::{engine::EngineContext, raft::replica::LocalReplica};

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

    fn follow(&mut self, context: &EngineContext<'_>, replica: &mut LocalReplica) {
        // The engine sends no snapshot to any member whose log reaches the spool, so each of them must be served.
        for node in replica.raft.members().all().map(|member| member.node) {
            if replica.raft.next_spooled(node).is_some() && context.peers.seems_there(context.now, node) {
                self.followers.entry(node).or_insert_with(|| LaggingFollower::new(context.now.mono_ms, 0));
            }
        }
        self.followers.retain(|node, follower| {
            let progress = replica.raft.progress(*node);
            let stays = progress.is_some_and(|at| follower.follow(context, replica, &self.spool, &at));
            replica.raft.limit_appends(*node, stays && follower.lags());
            stays
        });
    }

    fn begin_reads(&mut self, context: &mut EngineContext<'_>, replica: &LocalReplica) {
        for (node, follower) in self.followers.iter_mut().filter(|(_, follower)| !follower.is_reading) {
            let next = replica.raft.next_spooled(*node);
            follower.is_reading =
                next.is_some_and(|index| self.spool.begin_read(context, replica.id(), *node, index));
        }
    }
}

impl CatchUps {
    /// Begins to keep the entries after a snapshot. They are all in the cache, since the snapshot is the last checkpoint.
    pub(super) fn begin(
        &mut self,
        context: &EngineContext<'_>,
        replica: &mut LocalReplica,
        to: NodeId,
        index: u64,
    ) {
        replica.raft.snapshot_begun(to, index);
        types::planted!(if context.has_bug(types::Planted::LogEndsDuringCopy) {
            return;
        });
        let follower = self.groups.entry(replica.id()).or_default().followers.entry(to).or_default();
        *follower = LaggingFollower::new(context.now.mono_ms, follower.overflows);
    }

    /// Ends the catch-ups of a group that has stopped, or has another leader. Returns whether it had any.
    pub fn end(&mut self, replica: &mut LocalReplica) -> bool {
        let Some(mut own) = self.groups.remove(&replica.id()) else { return false };
        own.spool.clear(&mut self.files);
        own.followers.keys().for_each(|node| replica.raft.limit_appends(*node, false));
        replica.raft.spool_after(None);
        true
    }

    /// Whether another leader of the group would have to repeat a copy.
    pub fn is_under_way(&self, id: GroupId) -> bool {
        self.groups.get(&id).is_some_and(|own| own.followers.values().any(LaggingFollower::needs_this_leader))
    }

    /// Shortens a group's log cache as [`RaftGroup::compact`] does, and spools the entries that are still needed.
    pub fn compact(&mut self, replica: &mut LocalReplica, bytes_max: u64, lagging_bytes_max: u64) {
        let Some(own) = self.groups.get_mut(&replica.id()) else {
            let spooled = replica.raft.compact(bytes_max, lagging_bytes_max);
            assert!(spooled.is_empty(), "only a catch-up has a spool");
            return;
        };
        own.trim(&mut replica.raft, &mut self.files);
        own.spool.extend(replica.raft.compact(bytes_max, lagging_bytes_max));
    }

    /// The group with the largest size, if the sum of all sizes exceeds a limit.
    fn largest_above(&self, bytes_max: u64, size: impl Fn(&Spool) -> u64) -> Option<GroupId> {
        let sizes = || self.groups.iter().map(|(id, own)| (size(&own.spool), *id));
        let is_above = sizes().map(|(bytes, _)| bytes).sum::<u64>() > bytes_max;
        is_above.then(|| sizes().max()).flatten().map(|(_, id)| id)
    }

    /// Size of all spools. Their space returns when the copies end.
    pub fn spooled_bytes(&self) -> u64 {
        self.groups.values().map(|own| own.spool.bytes_after(0)).sum()
    }

    /// The group whose spool must be discarded, if the spools exceed one of their limits.
    pub fn overflowing(&self, context: &EngineContext<'_>) -> Option<GroupId> {
        // The spools never take more space than they leave to spare, so they cause no refusal of a write.
        let spare_bytes = context.space.least_spare_bytes(|_| false);
        self.largest_above(spare_bytes, |spool| spool.bytes_after(0))
            .or_else(|| self.largest_above(DELAYED_BYTES_MAX, Spool::delayed_bytes))
    }

    /// The first group above `after` that has a catch-up.
    pub fn next_group(&self, after: Option<GroupId>) -> Option<GroupId> {
        self.groups
            .range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
            .next()
            .map(|(id, _)| *id)
    }

    /// Follows the progress of a group's followers, and starts the jobs of its spool. Returns the bytes per second that
    /// the group may write; `None` without a limit.
    pub fn tick(&mut self, context: &mut EngineContext<'_>, replica: &mut LocalReplica) -> Option<u64> {
        let own = self.groups.get_mut(&replica.id())?;
        own.follow(context, replica);
        own.trim(&mut replica.raft, &mut self.files);
        own.spool.begin_write(context, replica.id(), &mut self.files);
        own.begin_reads(context, replica);
        let write_rate = own.followers.values().filter_map(LaggingFollower::write_rate).min();
        if own.followers.is_empty() {
            self.groups.remove(&replica.id());
        }
        write_rate
    }

    /// Starts the removal of the files that no spool needs any more.
    pub fn remove_unneeded(&mut self, context: &mut EngineContext<'_>) {
        self.files.remove_unneeded(context);
    }

    /// Drops a group's spool. A learner's copy begins again at once, beside slower writes. A voter's copy continues,
    /// since its next snapshot then needs fewer blocks. Returns the transfers that have ended.
    pub fn discard_spool(
        &mut self,
        replica: &mut LocalReplica,
        sending: &mut OutgoingSnapshots,
    ) -> Vec<TransferResult> {
        let (id, raft) = (replica.id(), &mut replica.raft);
        let own = self.groups.get_mut(&id).expect("the caller found the spool");
        raft.spool_after(None);
        own.spool.clear(&mut self.files);
        let is_cut_off = |node: NodeId| raft.needed_after(node).is_none();
        for (node, follower) in &mut own.followers {
            follower.overflows = follower.overflows.saturating_add(is_cut_off(*node).into());
        }
        sending.drop_where(|at, to| at == id && is_cut_off(to) && !raft.members().is_voter(to))
    }

    /// Takes the result of a write, which may have outlasted its spool. Returns whether the spool has failed.
    pub fn on_written(&mut self, id: GroupId, file: u64, batches: Option<Vec<SpooledBatch>>) -> bool {
        match (self.groups.get_mut(&id).filter(|own| own.spool.is_writing(file)), batches) {
            (Some(own), Some(batches)) => {
                own.spool.finish_write(batches);
                false
            }
            (own, _) => {
                self.files.release(file);
                own.is_some()
            }
        }
    }

    /// Sends the entries that a job has read for a follower. Returns whether the spool has failed.
    pub fn on_read(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        to: NodeId,
        file: u64,
        entries: Option<Vec<Entry>>,
    ) -> bool {
        let Some(own) = self.groups.get_mut(&replica.id()) else { return false };
        own.followers.entry(to).and_modify(|follower| follower.is_reading = false);
        if !own.spool.has_file(file) {
            return false;
        }
        let Some(entries) = entries else { return true };
        types::mark!("spooled_entries_sent");
        replica.raft.send_spooled(to, entries);
        own.begin_reads(context, replica);
        false
    }
}
