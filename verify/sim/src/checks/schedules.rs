//! The checks of G-SCHEDULE, on the requests about each delayed record, and on the records that the stream has at the end.

use std::collections::BTreeMap;

use super::jobs::Times;
use crate::{swarm::eras::KeptState, world::failure::Violation};

/// The requests about one delayed record.
#[derive(Debug, Default)]
pub(crate) struct Reminder {
    pub is_named: bool,
    pub partition: u32,
    /// For the second put of a unique job, which no worker takes: the number of the first.
    pub repeats: Option<i64>,
    /// The request that has stored the record, or may have.
    pub put_us: Times,
    /// The cancellations that have found the record, or may have. A put that replaces the record counts too.
    pub cancels_us: Vec<Times>,
}

/// The content of the stream, once no record waits.
#[derive(Debug, Default)]
pub(crate) struct AppendedRecords {
    /// The number of each reminder's records.
    pub reminders: BTreeMap<i64, u32>,
    /// The number of records for each schedule and due time.
    pub runs: BTreeMap<(String, u64), u32>,
}

/// A history with the circumstances of its world.
pub(crate) struct ScheduleChecker<'a> {
    /// By the unique number that is the record's value.
    pub reminders: &'a BTreeMap<i64, Reminder>,
    pub every_ms: u64,
    pub eras: &'a [KeptState],
    pub may_have_shards: bool,
    pub may_reshard: bool,
    /// Whether a wall clock was off by so much that its return is a correction, after which due times repeat.
    pub had_far_clock: bool,
}

impl ScheduleChecker<'_> {
    pub fn violations(&self, appended: &AppendedRecords) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (number, reminder) in self.reminders {
            let count = appended.reminders.get(number).copied().unwrap_or(0);
            let message =
                || format!("reminder {number} has {count} records: {reminder:?}; eras: {:?}", self.eras);
            if let Some(first) = reminder.repeats.filter(|first| appended.reminders.contains_key(first))
                && count > 0
                && self.keeps_name(&self.reminders[&first], reminder)
            {
                let message = format!("unique job {first} waits, but {}", message());
                violations.push(Violation::safety("unique_jobs_wait_once", message));
            }
            if reminder.is_named && self.may_split_dispatch(reminder.put_us.start) {
                continue;
            }
            if count > 0 && reminder.cancels_us.iter().any(|times_us| self.is_kept(times_us)) {
                violations.push(Violation::safety("cancelled_records_never_appear", message()));
            }
            let is_promised = reminder.repeats.is_none()
                && self.is_kept(&reminder.put_us)
                && reminder.cancels_us.is_empty();
            if count > 1 || count == 0 && is_promised {
                violations.push(Violation::safety("delayed_records_appear_once", message()));
            }
        }
        let may_repeat = self.had_far_clock || self.may_split_dispatch(0);
        for ((name, due_ms), count) in &appended.runs {
            if due_ms % self.every_ms != 0 || *count > 1 && !may_repeat {
                let message =
                    format!("schedule {name} has {count} records for {due_ms}; eras: {:?}", self.eras);
                violations.push(Violation::safety("schedules_fire_once", message));
            }
        }
        violations
    }

    /// Whether a unique job must stand for a second put. Shard 0 can lose track of a job in another shard. Only that shard
    /// knows of the job then, and only until a reshard.
    fn keeps_name(&self, first: &Reminder, second: &Reminder) -> bool {
        !self.may_have_shards || first.partition == second.partition && !self.may_reshard
    }

    /// Whether a request had a response, and no era may have lost its effect.
    fn is_kept(&self, times_us: &Times) -> bool {
        times_us.end < u64::MAX && !self.eras.iter().any(|era| era.may_have_lost(times_us))
    }

    /// Whether a recovery may have kept only one shard's part of an append from shard 0 after this time.
    fn may_split_dispatch(&self, from_us: u64) -> bool {
        self.may_have_shards && self.eras.iter().any(|era| era.may_have_split(&(from_us..u64::MAX)))
    }
}
