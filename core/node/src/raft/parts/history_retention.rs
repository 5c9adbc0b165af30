//! History retention: a leader's proposals to compact old revisions, and to reclaim compacted revisions.
//!
//! Guarantee G-HISTORY-TTL: no leader compacts a revision before it is as old as the contract's `history_ttl_s`,
//! unless the group has more than `history_revisions_max` newer ones, or a [disk](crate::disk::history_room) or the disk
//! quota is filling. Ages are measured on the
//! [shard's clock](crate::raft::replica::shard_clock), from when a leader saw the revision. Leaders record some of
//! these times in the log, and the next leader continues from them. Below cluster version 7 none are recorded, so each
//! leader begins anew.

use std::{collections::VecDeque, iter};

use keyspace::{Command, clock, codec::encode_command, history, program};
use storage::{ReadRows, StoreError};
use types::GroupId;

use crate::{
    api::{Fatal, NodeEvent, space_level::SpaceLevel},
    disk::quota::DiskQuota,
    engine::EngineContext,
    raft::replica::LocalReplica,
};

/// Most samples of time and revision that a leader keeps. Ages are measured in steps of the time to live divided by
/// this number.
const MOMENTS_MAX: u64 = 32;
/// Shortest time between the samples that are recorded in the log.
const RECORDED_APART_MS: u64 = 1_000;
/// Longest time between stamps while history ages. It bounds the age that history loses in a restart.
const STAMP_EVERY_MS: u64 = 300_000;
/// History may exceed its maximum by the maximum divided by this number before it is compacted, so that compaction
/// takes few entries.
const SLACK_PART: u64 = 16;
/// Most entries of one step that reclaims. The step delays other requests while it is applied.
const RECLAIM_ENTRIES_MAX: usize = 16;
/// A history that takes too much space loses this part of its revisions in each step, and is then measured again. The
/// sizes of single revisions are unknown.
const SHORTENING_PARTS: u64 = 8;

/// A leader's knowledge of the age of its group's revisions.
#[derive(Debug, Default)]
pub(crate) struct HistoryRetention {
    /// The term that the other fields belong to.
    term: u64,
    /// Samples of the shard's clock and the group's revision; oldest first.
    moments: VecDeque<(u64, u64)>,
    /// The newest sample in the log; zeros if there is none.
    recorded: (u64, u64),
    /// Index of the last proposal, while it is not applied.
    proposed: Option<u64>,
    /// Whether the group was checked since the last tick.
    is_checked: bool,
    /// The group's applied index at the last check, if it has a disk quota. Writes can fill a quota between two ticks,
    /// and appends to streams leave the revision as it is.
    quota_checked_at: Option<u64>,
    /// The last step that reclaimed, while compacted revisions are left.
    reclaiming: Option<ReclaimStep>,
}

/// A proposed step that reclaims.
#[derive(Clone, Copy, Debug)]
struct ReclaimStep {
    entries: usize,
    /// The group's revision and its reclaimed revision before the step.
    revision: u64,
    reclaimed: u64,
}

impl HistoryRetention {
    /// Proposes the next step of retention, if there is one and none is under way. The check runs once per tick, and
    /// again as soon as a step is applied. Under a disk quota, it also runs after each write.
    pub fn propose_step(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
    ) -> Result<(), Fatal> {
        let group_id = replica.id();
        let Some(now_ms) = replica.clock_ms(context).filter(|_| group_id != GroupId::META) else {
            self.proposed = None;
            return Ok(());
        };
        self.inherit_ages(context, replica)?;

        let state = context.store.state(group_id);
        match self.proposed {
            Some(index) if index > state.applied_index => return Ok(()),
            Some(_) => self.proposed = None,
            None if self.is_checked && self.quota_checked_at.is_none_or(|at| at == state.applied_index) => {
                return Ok(());
            }
            None => {}
        }
        self.is_checked = true;
        let Some(keyspace) = context.directory.get(replica.name()) else { return Ok(()) };
        let history_ms = keyspace.contract.history_ttl_s.saturating_mul(1_000);
        types::planted!(let history_ms = crate::raft::planted::history_ms(context, history_ms));
        let quota = DiskQuota::of(context.store, &keyspace.contract, group_id);
        self.quota_checked_at = quota.map(|_| state.applied_index);
        let old = self.old(now_ms, state.revision, history_ms);
        if context.room() < SpaceLevel::Freeing || !context.may_write(group_id, 0) {
            return Ok(());
        }
        let floor = history::floor(context.store, group_id)?;
        let most = context.config.limits.history_revisions_max;
        let over = state.revision.saturating_sub(most);
        let over = if over > floor.revision + most / SLACK_PART { over } else { 0 };
        let due = old.max(over);
        // The size is exact only once the compacted revisions are reclaimed.
        let is_early = due <= floor.revision
            && floor.revision < state.revision
            && !floor.has_garbage()
            && takes_too_much_space(context, group_id, quota)?;
        let target = match is_early {
            true => floor.revision + (state.revision - floor.revision).div_ceil(SHORTENING_PARTS),
            false => due,
        };
        let compact = (target > floor.revision).then_some(Command::Compact { revision: target, shard: None });
        let reclaim = Command::Reclaim { events_max: history::RECLAIM_EVENTS_MAX };
        let reclaims =
            iter::repeat_n(reclaim, self.reclaim_entries(state.revision, floor).max(is_early.into()));
        let entries: Vec<_> =
            compact.into_iter().chain(reclaims).map(|command| encode_command(&command).into()).collect();
        let Some(after_first) = (entries.len() as u64).checked_sub(1) else { return Ok(()) };
        match replica.raft.propose(entries) {
            Ok(proposed) => self.proposed = Some(proposed.first_index + after_first),
            Err(_) => self.reclaiming = None,
        }
        if is_early && self.proposed.is_some() {
            context.event(NodeEvent::HistoryShortened { group: group_id, revision: target });
        }
        Ok(())
    }

    /// Continues from the recorded samples, once in each term. The shard's clock must be readable.
    fn inherit_ages(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
    ) -> Result<(), StoreError> {
        let term = replica.raft.term();
        if self.term != term {
            let ages = clock::revision_ages(context.store, replica.id())?;
            let moments: VecDeque<_> = ages.iter().map(|age| (age.at_ms, age.revision)).collect();
            let recorded = moments.back().copied().unwrap_or_default();
            *self = HistoryRetention { term, moments, recorded, ..HistoryRetention::default() };
        }
        Ok(())
    }

    /// Time between the samples that are recorded in the log. `None` if the group has no history that ages.
    fn sample_interval_ms(
        context: &EngineContext<'_>,
        replica: &LocalReplica,
    ) -> Result<Option<u64>, StoreError> {
        let keyspace = context.directory.get(replica.name()).filter(|_| replica.id() != GroupId::META);
        let Some(keyspace) = keyspace else { return Ok(None) };
        let ages = context.store.state(replica.id()).revision
            > history::floor(context.store, replica.id())?.revision;
        let part_ms = keyspace.contract.history_ttl_s.saturating_mul(1_000) / MOMENTS_MAX;
        Ok(ages.then_some(part_ms.max(RECORDED_APART_MS)))
    }

    /// Longest time between stamps for the sake of history. `None` if the group has no history that ages.
    pub fn stamp_interval_ms(
        &self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
    ) -> Result<Option<u64>, StoreError> {
        Ok(Self::sample_interval_ms(context, replica)?.map(|every_ms| every_ms.min(STAMP_EVERY_MS)))
    }

    /// The group's revision, if a sample is due in the log at this time on the shard's clock.
    pub fn revision_to_record(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        now_ms: u64,
    ) -> Result<Option<u64>, StoreError> {
        self.inherit_ages(context, replica)?;
        let ((at_ms, recorded), revision) = (self.recorded, context.store.state(replica.id()).revision);
        let is_due = revision > recorded
            && Self::sample_interval_ms(context, replica)?.is_some_and(|every_ms| now_ms >= at_ms + every_ms);
        Ok(is_due.then_some(revision))
    }

    /// Records that an entry with this stamp, and perhaps with a sample, is proposed.
    pub fn recording(&mut self, now_ms: u64, revision: Option<u64>) {
        self.recorded = revision.map_or(self.recorded, |revision| (now_ms, revision));
    }

    pub fn request_check(&mut self) {
        self.is_checked = false;
    }

    /// Whether a step is proposed. The next step follows in the turn after it is applied.
    pub fn has_work(&self) -> bool {
        self.proposed.is_some()
    }

    /// Returns the number of entries that reclaim in the next step.
    ///
    /// A step takes one round trip, in which each client can write. With one entry per step, many clients would add
    /// history faster than it is removed. Steps therefore grow until they remove half as much again as clients add.
    fn reclaim_entries(&mut self, revision: u64, floor: history::Floor) -> usize {
        let (last, reclaimed) = (self.reclaiming.take(), floor.reclaimed);
        if !floor.has_garbage() {
            return 0;
        }
        let entries = last.map_or(1, |last| {
            let (added, removed) =
                (revision.saturating_sub(last.revision), reclaimed.saturating_sub(last.reclaimed));
            // The removal has to gain on the writes, so it aims at one and a half times their rate.
            if removed < added + added / 2 { last.entries + 1 } else { last.entries - 1 }
        });
        let entries = entries.clamp(1, RECLAIM_ENTRIES_MAX);
        self.reclaiming = Some(ReclaimStep { entries, revision, reclaimed });
        entries
    }

    /// The newest revision that is surely older than `ttl_ms`; 0 for none.
    fn old(&mut self, now_ms: u64, revision: u64, ttl_ms: u64) -> u64 {
        let part_ms = (ttl_ms / MOMENTS_MAX).max(1);
        if self.moments.back().is_none_or(|(at_ms, _)| now_ms >= at_ms + part_ms) {
            self.moments.push_back((now_ms, revision));
        }
        let mut old = 0;
        // Keep the newest expired sample until a newer sample has expired too.
        while let Some((at_ms, revision)) = self.moments.front()
            && now_ms.saturating_sub(*at_ms) >= ttl_ms
        {
            old = *revision;
            if self.moments.get(1).is_some_and(|(at_ms, _)| now_ms.saturating_sub(*at_ms) >= ttl_ms) {
                self.moments.pop_front();
            } else {
                break;
            }
        }
        old
    }
}

/// Whether a group's history must shrink, so that its disks and its quota keep room for writes.
fn takes_too_much_space(
    context: &EngineContext<'_>,
    group: GroupId,
    quota: Option<DiskQuota>,
) -> Result<bool, StoreError> {
    let limits = [context.history_bytes_max(group), quota.and_then(DiskQuota::history_bytes_max)];
    let Some(bytes_max) = limits.into_iter().flatten().min() else { return Ok(false) };
    let bytes = context.store.history_bytes(group);
    // The old versions of Redis' collections are in journals, which the store counts only as a part of the overhead.
    Ok(bytes > bytes_max
        || bytes + context.store.overhead_bytes(group) > bytes_max
            && program::has_retired_journals(context.store, group)?)
}
