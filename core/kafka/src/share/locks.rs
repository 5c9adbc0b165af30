//! The records that one share session has acquired, and the reports that its acknowledgements become.
//!
//! The locks only translate offsets into tokens. The state machine decides whether a token is still valid.

use std::{collections::BTreeMap, ops::Range};

use stream::{BACKOFF, Contract, JobAction, JobReport, JobSpan, Partition, limits::JOBS_MAX};

use super::{AcknowledgementBatch, pace::Pace};
use crate::{Code, Failure};

/// Most records that a share session has acquired and not acknowledged. It bounds the session's memory.
pub const LOCKS_MAX: u64 = 10_000;
/// Kafka's default limit of deliveries. Kafka drops a record that is released after as many, and here its backoff begins.
const PROMPT_DELIVERIES: u32 = 5;

/// The type of acknowledgement for an offset without a record.
const GAP: i8 = 0;
/// The type of acknowledgement that finishes a job.
pub const ACCEPT: i8 = 1;
/// The type of acknowledgement that fails an attempt.
pub const RELEASE: i8 = 2;
/// The type of acknowledgement for a job that must not run again.
pub const REJECT: i8 = 3;
/// The type of acknowledgement that extends a lock.
pub const RENEW: i8 = 4;

/// The locks of a session. Times are milliseconds on a monotonic clock.
#[derive(Debug, Default)]
pub struct Locks {
    all: BTreeMap<Partition, BTreeMap<u64, Lock>>,
    pace: Pace,
}

/// The lock of one offset.
#[derive(Clone, Copy, Debug)]
struct Lock {
    token: u64,
    attempts: u32,
    until_ms: u64,
}

/// The failure of an acknowledgement for a record that the member does not have.
pub(super) fn not_acquired() -> Failure {
    Code::INVALID_RECORD_STATE
        .because("a record is not acquired by this member: its lock has ended, or it was acknowledged before")
}

impl Locks {
    /// The number of further records that the session can acquire. If there is no room, it forgets the ended locks.
    pub fn room(&mut self, now_ms: u64) -> u64 {
        let count = |locks: &Locks| locks.all.values().map(|locks| locks.len() as u64).sum::<u64>();
        if count(self) >= LOCKS_MAX {
            self.forget_ended(now_ms);
        }
        LOCKS_MAX.saturating_sub(count(self)).min(self.pace.records_max())
    }

    /// Adapts the room to the session's speed. Call it when a request arrives, and after its acknowledgements.
    pub fn review(&mut self, now_ms: u64, lock_ms: u64) {
        let ends_ms = self.all.values().flat_map(BTreeMap::values).map(|lock| lock.until_ms);
        self.pace.review(ends_ms, now_ms, lock_ms);
    }

    /// Whether a lock's time is over.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.all.values().flat_map(BTreeMap::values).any(|lock| lock.until_ms <= now_ms)
    }

    fn forget_ended(&mut self, now_ms: u64) {
        self.all.values_mut().for_each(|locks| locks.retain(|_, lock| lock.until_ms > now_ms));
        self.all.retain(|_, locks| !locks.is_empty());
    }

    /// Notes the jobs of a take.
    pub fn acquire(&mut self, at: &Partition, spans: &[JobSpan], now_ms: u64, lock_ms: u64) {
        for span in spans {
            self.pace.acquired(span.count(), now_ms);
            let locks = self.all.entry(at.clone()).or_default();
            let lock = Lock { token: span.token, attempts: span.attempts, until_ms: now_ms + lock_ms };
            locks.extend(span.offsets.clone().map(|offset| (offset, lock)));
        }
    }

    /// The reports for a partition's acknowledgements.
    pub fn reports(
        &self,
        at: &Partition,
        batches: &[AcknowledgementBatch],
        (group, contract): (&str, &Contract),
        may_renew: bool,
    ) -> Result<Vec<JobReport>, Failure> {
        let (ranges, mut reports) = (check(batches, may_renew)?, Vec::new());
        let locks = self.all.get(at).ok_or_else(not_acquired)?;
        for (offsets, batch) in ranges.into_iter().zip(batches) {
            for (offset, kind) in offsets.zip(batch.acknowledge_types.iter().cycle()) {
                let lock = locks.get(&offset).ok_or_else(not_acquired)?;
                add(&mut reports, at, offset, lock.token, action(*kind, lock.attempts, group, contract));
            }
        }
        Ok(reports)
    }

    /// Ends the lock of an offset whose report has reached the state machine, unless it is renewed until a time.
    pub fn settle(&mut self, at: &Partition, offset: u64, renewed_until_ms: Option<u64>) {
        let Some(locks) = self.all.get_mut(at) else { return };
        if let Some((lock, until_ms)) = locks.remove(&offset).zip(renewed_until_ms) {
            locks.insert(offset, Lock { until_ms, ..lock });
        } else if locks.is_empty() {
            self.all.remove(at);
        }
    }

    /// The reports that apply one action to all jobs whose locks have not ended.
    pub fn into_reports(mut self, now_ms: u64, action: &JobAction) -> Vec<JobReport> {
        self.forget_ended(now_ms);
        let mut reports = Vec::new();
        for (at, locks) in &self.all {
            for (offset, lock) in locks {
                add(&mut reports, at, *offset, lock.token, action.clone());
            }
        }
        reports
    }
}

/// The offsets of each batch.
fn check(batches: &[AcknowledgementBatch], may_renew: bool) -> Result<Vec<Range<u64>>, Failure> {
    let (mut ranges, highest) = (Vec::<Range<u64>>::new(), if may_renew { RENEW } else { REJECT });
    for AcknowledgementBatch { first_offset, last_offset, acknowledge_types: kinds } in batches {
        let offsets = first_offset.cast_unsigned()..last_offset.cast_unsigned().wrapping_add(1);
        let mistake = if *first_offset < 0 || first_offset > last_offset {
            "a batch's offsets are negative or reversed"
        } else if ranges.last().is_some_and(|last| last.end > offsets.start) {
            "the batches overlap, or do not ascend"
        } else if ![1, offsets.end - offsets.start].contains(&(kinds.len() as u64)) {
            "a batch needs one type, or one for each offset"
        } else if kinds.iter().any(|kind| !(GAP..=highest).contains(kind)) {
            "a type is unknown, or renews a lock in a request without IsRenewAck"
        } else {
            ranges.push(offsets);
            continue;
        };
        return Err(Code::INVALID_REQUEST.because(format!("no acknowledgement was applied: {mistake}")));
    }
    Ok(ranges)
}

fn action(kind: i8, attempts: u32, group: &str, contract: &Contract) -> JobAction {
    match kind {
        GAP | ACCEPT => JobAction::Ack,
        RELEASE => {
            let is_prompt = attempts < PROMPT_DELIVERIES && !contract.hints.contains_key(BACKOFF);
            JobAction::Fail {
                error: "released by a share consumer".to_owned(),
                delay_ms: is_prompt.then_some(0),
            }
        }
        REJECT if keeps_rejected(group, contract) => {
            JobAction::Reject { error: "rejected by a share consumer".to_owned() }
        }
        REJECT => JobAction::Ack,
        _ => JobAction::Renew,
    }
}

/// Whether a rejected record becomes a dead job. In a plain topic, it is dropped as in Kafka.
fn keeps_rejected(group: &str, contract: &Contract) -> bool {
    contract.attempts_max.is_some()
        || contract.dead_letter.is_some()
        || contract.groups.iter().any(|name| name == group)
}

/// Extends the last report if possible. Each report fits into an entry.
fn add(reports: &mut Vec<JobReport>, at: &Partition, offset: u64, token: u64, action: JobAction) {
    match reports.last_mut() {
        Some(last)
            if (last.offsets.end, last.token, &last.action, &last.at) == (offset, token, &action, at)
                && offset - last.offsets.start < JOBS_MAX =>
        {
            last.offsets.end += 1;
        }
        _ => reports.push(JobReport { at: at.clone(), offsets: offset..offset + 1, token, action }),
    }
}

/// Divides reports among the log entries that apply them.
pub fn in_entries(reports: Vec<JobReport>) -> Vec<Vec<JobReport>> {
    let (mut entries, mut room) = (Vec::<Vec<JobReport>>::new(), 0);
    for report in reports {
        let count = report.offsets.end - report.offsets.start;
        match entries.last_mut() {
            Some(last) if count <= room => last.push(report),
            _ => {
                entries.push(vec![report]);
                room = JOBS_MAX;
            }
        }
        room -= count;
    }
    entries
}
