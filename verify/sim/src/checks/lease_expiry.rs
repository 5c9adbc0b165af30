//! `leases_end_soon`: a lease that nobody renews ends soon after its time, however often the leader changes.
//!
//! Faults can delay an expiry for any time. So the checker counts only the time in which a group was *served*: its
//! newest leader polled, had applied its whole log, and had committed an entry recently. This time adds up over terms.

use std::collections::BTreeMap;

use keyspace::{lease::listed_guests, reshard::passes::is_receiving, restore::FreezeRow};
use raft_group::RaftGroup;
use storage::ReadRows;
use types::{GroupId, LeaseId, Role};

use crate::{
    checks::past::Line,
    world::{failure::Violation, plan::MS},
};

/// A leader stamps its log once a second while a lease is about to end. The time since the last stamp may be lost with
/// the leader, so this much of each term is not counted. A leader without a commit for this long lacks disk space.
const STAMPED_WITHIN_US: u64 = 1_300 * MS;
/// Longest time between two polls of a leader that serves.
const POLLED_WITHIN_US: u64 = 200 * MS;
/// Longest time that a logged renewal may record beyond the time to live.
const RENEWAL_SLACK_MS: u64 = 5_000;
/// Served time by which an expiry may be late.
const LATE_MS: u64 = 2_000;
/// Served time between two checks of a group's leases.
const CHECK_EVERY_US: u64 = 100 * MS;

/// Checks that leases end in time.
#[derive(Debug, Default)]
pub struct LeaseExpiry {
    groups: BTreeMap<GroupId, ServedTime>,
}

/// The time in which one group was served. All times are in virtual microseconds.
#[derive(Debug, Default)]
struct ServedTime {
    /// The newest term with a commit, and the time of its first commit.
    term: (u64, u64),
    /// The leader's commit index, and the time at which it changed.
    commit: (u64, u64),
    /// The last poll after which the leader had applied its whole log.
    polled_us: u64,
    served_us: u64,
    /// Served time of the last check.
    checked_us: u64,
    /// Served time by which each lease must end, by the lease and its recorded end.
    due_us: BTreeMap<(LeaseId, u64), u64>,
}

impl LeaseExpiry {
    /// Follows a replica after its node's poll. `line` is the replay of the group's committed entries.
    ///
    /// # Errors
    /// If a lease has outlived its time.
    pub fn after_poll(
        &mut self,
        now_us: u64,
        group: GroupId,
        raft: &RaftGroup,
        line: &Line,
    ) -> Result<(), Violation> {
        if raft.role() != Role::Leader {
            return Ok(());
        }
        let (time, rows) = (self.groups.entry(group).or_default(), line.rows());
        time.count(now_us, raft);
        if time.served_us < time.checked_us + CHECK_EVERY_US
            || rows.state(group).applied_index != raft.last_index()
        {
            return Ok(());
        }
        time.check(group, rows)
    }
}

impl ServedTime {
    fn count(&mut self, now_us: u64, leader: &RaftGroup) {
        let Some(commit) = leader.committed_in_term().filter(|_| leader.term() >= self.term.0) else {
            return;
        };
        if leader.term() > self.term.0 {
            self.term = (leader.term(), now_us);
        }
        if commit > self.commit.0 {
            self.commit = (commit, now_us);
        }
        if leader.applied_index() < leader.last_index() {
            return;
        }
        let passed_us = now_us - std::mem::replace(&mut self.polled_us, now_us);
        let counted_us = self.term.1 + STAMPED_WITHIN_US..=self.commit.1 + STAMPED_WITHIN_US;
        if passed_us <= POLLED_WITHIN_US && counted_us.contains(&now_us) {
            self.served_us += passed_us;
        }
    }

    fn check(&mut self, group: GroupId, rows: &dyn ReadRows) -> Result<(), Violation> {
        self.checked_us = self.served_us;
        let stamp = keyspace::clock::stamp(rows, group).expect("rows in memory can be read");
        let known = std::mem::take(&mut self.due_us);
        // No lease ends in a reshard's pause, or in a new shard that does not serve yet.
        let freeze = FreezeRow::of(rows, group).expect("rows in memory can be read");
        let is_receiving = is_receiving(rows, group).expect("rows in memory can be read");
        if freeze.is_frozen || freeze.awaits_resume() || is_receiving {
            return Ok(());
        }
        keyspace::lease::leases(rows, group, None, &mut |id, lease| {
            // A restore lists guests without any commit across shards, and their shards can delay the end.
            let has_guests = listed_guests(rows, group, id).expect("rows in memory can be read") != 0;
            // A restored lease has no recorded end until its leader records one.
            if !has_guests && let Some((ends_ms, stamp)) = lease.ends_ms.zip(stamp) {
                let left_ms =
                    ends_ms.saturating_sub(stamp.now_ms).clamp(lease.ttl_ms, lease.ttl_ms + RENEWAL_SLACK_MS);
                let due_us = known.get(&(id, ends_ms)).copied();
                self.due_us
                    .insert((id, ends_ms), due_us.unwrap_or(self.served_us + (left_ms + LATE_MS) * MS));
            }
            true
        })
        .expect("rows in memory can be read");
        match self.due_us.iter().find(|(_, due_us)| **due_us < self.served_us) {
            None => Ok(()),
            Some(((lease, ends_ms), _)) => Err(Violation::safety(
                "leases_end_soon",
                format!(
                    "group {group}: lease {lease} with the end {ends_ms} exists after leaders served for {LATE_MS} ms \
                     more than its time; the clock's last stamp is {stamp:?}"
                ),
            )),
        }
    }
}
