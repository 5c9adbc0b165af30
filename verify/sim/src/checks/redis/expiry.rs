//! `expiry_is_timely`: a key never expires early, expires at most a second late, and does not return.
//!
//! Faults can delay an expiry for any time. So lateness counts only *served* time, in which the newest leader polled
//! and had applied its whole log. This time adds up over terms, up to each leader's last stamp of the shard's clock.
//!
//! A key may end early only by the time that a leader has counted as lost after a majority of the wall clocks was wrong.

use std::collections::BTreeMap;

use raft_group::RaftGroup;
use storage::ReadRows;
use types::GroupId;

use crate::world::{
    failure::Violation,
    plan::{MS, Plan, SECOND},
};

/// Longest time between two polls of a leader that serves.
const POLLED_WITHIN_US: u64 = 200 * MS;

/// A key's state in the committed log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Requested,
    /// The key exists since this served time.
    Alive(u64),
    Gone,
}

/// The life of one key. All times are in virtual microseconds.
#[derive(Debug)]
struct Life {
    sent_us: u64,
    /// The shortest and the longest life that the clocks' errors allow.
    shortest_us: u64,
    longest_us: u64,
    stage: Stage,
    /// Whether the last read found no key.
    was_missed: bool,
}

/// Follows the keys with a time to live through the committed log.
#[derive(Debug, Default)]
pub struct Expiry {
    lives: BTreeMap<String, Life>,
    clock_drift_ppm: u64,
    /// The index of the rows that the stages reflect, and the highest index that any replica has committed.
    index: u64,
    commit: u64,
    term: u64,
    polled_us: u64,
    served_us: u64,
    /// The last stamp of the shard's clock, and the served time at which it was committed.
    stamp: (u64, u64),
    /// The lead of the clock of deadlines.
    lead_ms: u64,
    /// The smallest quorum so far, and whether as many wall clocks were ever wrong.
    quorum_min: Option<u32>,
    had_wrong_majority: bool,
}

impl Expiry {
    pub fn new(plan: &Plan) -> Expiry {
        Expiry { clock_drift_ppm: plan.clock_drift_ppm, ..Expiry::default() }
    }

    /// Records the only write of a key before it is sent.
    pub fn on_write(&mut self, sent_us: u64, key: &str, ttl_ms: u64) {
        // Clocks count whole milliseconds.
        let error_us = ttl_ms * self.clock_drift_ppm * 2 / 1_000 + 2 * MS;
        let (shortest_us, longest_us) = ((ttl_ms * MS).saturating_sub(error_us), ttl_ms * MS + error_us);
        self.lives.insert(
            key.into(),
            Life { sent_us, shortest_us, longest_us, stage: Stage::Requested, was_missed: false },
        );
    }

    /// Records an acknowledged keep-alive of a key's lease. A delayed copy of the request may renew the lease again.
    pub fn on_renewal(&mut self, sent_us: u64, key: &str, left_ms: u64) {
        self.on_write(sent_us, key, left_ms);
        self.lives.entry(key.into()).and_modify(|life| life.longest_us = u64::MAX);
    }

    /// Stops following a key.
    pub fn forget(&mut self, key: &str) {
        self.lives.remove(key);
    }

    /// Records that a write without an expiry was acknowledged.
    pub fn on_permanent(&mut self, sent_us: u64, key: &str) {
        let stage = if self.index < self.commit { Stage::Requested } else { Stage::Alive(self.served_us) };
        self.lives.insert(
            key.into(),
            Life { sent_us, shortest_us: u64::MAX, longest_us: u64::MAX, stage, was_missed: false },
        );
    }

    /// Returns the number of keys that have expired.
    pub fn expired(&self) -> u64 {
        self.lives.values().filter(|life| life.stage == Stage::Gone).count() as u64
    }

    /// Checks a strong read that was sent after the key's write and its earlier reads were answered.
    pub fn on_read(&mut self, now_us: u64, key: &str, is_found: bool) -> Result<(), Violation> {
        let Some(life) = self.lives.get_mut(key) else { return Ok(()) };
        let was_missed = std::mem::replace(&mut life.was_missed, !is_found);
        let is_alive = matches!(life.stage, Stage::Alive(_)) && self.index >= self.commit;
        match is_found {
            true if was_missed => Err(life.violation(key, "is found after a read missed it")),
            false if now_us - life.sent_us < life.shortest_us => Err(life.violation(key, "is missed early")),
            false if is_alive => Err(life.violation(key, "is missed before an entry deleted it")),
            _ => Ok(()),
        }
    }

    /// Notes the number of nodes whose wall clocks were ever wrong, and the group's present quorum.
    pub fn on_clocks(&mut self, wrong: u32, quorum: u32) {
        let quorum = *self.quorum_min.insert(self.quorum_min.map_or(quorum, |least| least.min(quorum)));
        self.had_wrong_majority |= wrong > 0 && wrong >= quorum;
    }

    /// Follows the replay of the committed entries, after a poll of a replica with this commit index.
    pub fn on_rows(
        &mut self,
        now_us: u64,
        rows: &dyn ReadRows,
        group: GroupId,
        commit: u64,
    ) -> Result<(), Violation> {
        self.commit = self.commit.max(commit);
        if std::mem::replace(&mut self.index, rows.state(group).applied_index) == self.index {
            return Ok(());
        }
        let stamp = keyspace::clock::stamp(rows, group).expect("rows in memory can be read");
        if let Some(stamp) = stamp.filter(|stamp| stamp.now_ms != self.stamp.0) {
            self.stamp = (stamp.now_ms, self.served_us);
        }
        let lead_ms = keyspace::clock::of_deadlines(rows, group, 0).expect("rows in memory can be read");
        let lost_ms = lead_ms.saturating_sub(std::mem::replace(&mut self.lead_ms, lead_ms));
        for (key, life) in &mut self.lives {
            if self.had_wrong_majority {
                life.shortest_us = life.shortest_us.saturating_sub(lost_ms.saturating_mul(MS));
            }
            let exists = rows.get(group, key.as_bytes()).expect("rows in memory can be read").is_some();
            life.stage = match (life.stage, exists) {
                (Stage::Requested, true) => Stage::Alive(self.served_us),
                (Stage::Alive(_), false) if now_us - life.sent_us < life.shortest_us => {
                    return Err(life.violation(key, "is deleted early"));
                }
                (Stage::Alive(_), false) => Stage::Gone,
                (Stage::Gone, true) => return Err(life.violation(key, "exists again")),
                (stage, _) => stage,
            };
        }
        Ok(())
    }

    /// Counts the served time after a poll of a leader whose disk has room, and checks that no key is overdue.
    pub fn on_leader(&mut self, now_us: u64, leader: &RaftGroup) -> Result<(), Violation> {
        let is_idle = leader.applied_index() == leader.last_index() && self.index == leader.last_index();
        if leader.term() < self.term || !is_idle {
            return Ok(());
        }
        let passed_us = now_us - std::mem::replace(&mut self.polled_us, now_us);
        self.served_us += if passed_us <= POLLED_WITHIN_US { passed_us } else { 0 };
        let is_overdue = |life: &Life| matches!(life.stage, Stage::Alive(since_us) if self.served_us.saturating_sub(since_us + SECOND) > life.longest_us);
        match self.lives.iter().find(|(_, life)| is_overdue(life)) {
            Some((key, life)) => {
                Err(life.violation(key, "exists after leaders served for 1 s more than its time"))
            }
            None => Ok(()),
        }
    }

    /// Notes a leader's term. A new leader may have restarted, and then continues the clock from the last stamp.
    pub fn on_term(&mut self, term: u64) {
        if term > self.term {
            (self.term, self.served_us) = (term, self.stamp.1);
        }
    }
}

impl Life {
    fn violation(&self, key: &str, what: &str) -> Violation {
        Violation::safety("expiry_is_timely", format!("{key} {what}: {self:?}"))
    }
}
