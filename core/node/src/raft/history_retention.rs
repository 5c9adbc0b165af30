//! History retention: a leader's proposals to compact old revisions, and to reclaim compacted revisions.
//!
//! Guarantee G-HISTORY-TTL: no leader compacts a revision before it is as old as the contract's `history_ttl_s`,
//! unless the group has more than `history_revisions_max` newer ones. Ages are measured by the leader's monotonic
//! clock, from when it saw the revision while it led; after a change of leaders history lives longer, never
//! shorter.

use std::{collections::VecDeque, iter};

use keyspace::{Command, codec::encode_command, history};
use storage::ReadRows;
use types::{GroupId, Role};

use crate::{
    api::{Fatal, space_level::SpaceLevel},
    engine::Host,
    raft::{RaftGroups, group::Group},
};

/// Most samples of time and revision that a leader keeps. Ages are measured in steps of the time to live divided by
/// this number.
const MOMENTS_MAX: u64 = 32;
/// History may exceed its maximum by the maximum divided by this number before it is compacted, so that compaction
/// takes few entries.
const SLACK_PART: u64 = 16;
/// Most entries of one step that reclaims. The step delays other requests while it is applied.
const RECLAIM_ENTRIES_MAX: usize = 16;

/// A leader's knowledge of the age of its group's revisions.
#[derive(Debug, Default)]
pub(crate) struct HistoryRetention {
    /// The term that the other fields belong to.
    term: u64,
    /// Samples of the time and the group's revision, taken while this node led; oldest first.
    moments: VecDeque<(u64, u64)>,
    /// Index of the last proposal, while it is not applied.
    proposed: Option<u64>,
    /// Whether the group was checked since the last tick.
    is_checked: bool,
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

impl RaftGroups {
    /// Proposes the next step of retention, if there is one and none is under way. The check runs once per tick, and
    /// again as soon as a step is applied.
    pub(super) fn keep_history(&self, host: &Host<'_>, group: &mut Group) -> Result<(), Fatal> {
        if group.id == GroupId::META || group.raft.role() != Role::Leader {
            group.retention.proposed = None;
            return Ok(());
        }
        let term = group.raft.term();
        if group.retention.term != term {
            group.retention = HistoryRetention { term, ..HistoryRetention::default() };
        }
        let retention = &mut group.retention;
        match retention.proposed {
            Some(index) if index > host.store.state(group.id).applied_index => return Ok(()),
            Some(_) => retention.proposed = None,
            None if retention.is_checked => return Ok(()),
            None => {}
        }
        retention.is_checked = true;
        let Some(keyspace) = host.directory.get(&group.name) else { return Ok(()) };
        let history_ms = keyspace.contract.history_ttl_s.saturating_mul(1_000);
        types::planted!(let history_ms = super::planted::history_ms(host, history_ms));
        let state = host.store.state(group.id);
        let old = group.retention.old(host.now.mono_ms, state.revision, history_ms);
        let memtable_full = host.is_memory_full();
        if host.room() < SpaceLevel::Freeing || memtable_full {
            return Ok(());
        }
        let floor = history::floor(host.store, group.id)?;
        let most = host.config.limits.history_revisions_max;
        let over = state.revision.saturating_sub(most);
        let over = if over > floor.revision + most / SLACK_PART { over } else { 0 };
        let target = old.max(over);
        let compact = (target > floor.revision).then_some(Command::Compact { revision: target, shard: None });
        let reclaim = Command::Reclaim { events_max: history::RECLAIM_EVENTS_MAX };
        let reclaims = iter::repeat_n(reclaim, group.retention.reclaim_entries(state.revision, floor));
        let entries: Vec<_> =
            compact.into_iter().chain(reclaims).map(|command| encode_command(&command).into()).collect();
        let Some(after_first) = (entries.len() as u64).checked_sub(1) else { return Ok(()) };
        match group.raft.propose(entries) {
            Ok(proposed) => group.retention.proposed = Some(proposed.first_index + after_first),
            Err(_) => group.retention.reclaiming = None,
        }
        Ok(())
    }
}

impl HistoryRetention {
    pub(super) fn request_check(&mut self) {
        self.is_checked = false;
    }

    /// Whether a step is proposed. The next step follows in the turn after it is applied.
    pub(super) fn has_work(&self) -> bool {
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
