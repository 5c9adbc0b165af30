//! The records that wait for their append. Time is an argument.
//!
//! Every event is counted in exactly one record: its own, a record of repetitions, a summary of denials, or a gap.
//! Each class of events has its own share of the memory, so a flood of one class displaces no other class.

use std::{
    collections::{HashMap, VecDeque},
    mem,
};

use bytes::Bytes;
use stream::limits::APPEND_RECORDS_MAX;
use types::{NodeId, bucket::Bucket};

use super::event::{Event, LOGIN, Outcome};

const MIB: usize = 1024 * 1024;
/// Time for which repetitions are counted before they become a record, in milliseconds.
const PERIOD_MS: u64 = 60_000;
/// Most different logins and data requests whose repetitions are counted in a period. Others get a record each time.
const COUNTED_MAX: usize = 4_096;
/// Size at which a batch ends, in bytes. One more record of the largest size still fits into a stream's batch.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Different denials of one source in a period that are paid from the first budget.
const FIRST_DENIALS_MAX: u32 = 3;
/// Different denials of one source in a period that get records of their own.
const SOURCE_DENIALS_MAX: u32 = 100;
/// Each budget for denials holds so many bytes of records.
const BUDGET_BYTES: u64 = 4 * MIB as u64;
/// Rate at which each budget refills. Both budgets together add about 1 GB in 90 days.
const BUDGET_BYTES_PER_S: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// Administrative calls, and gaps after a crash.
    Call,
    Login,
    Denial,
    Request,
}

impl Class {
    const ALL: [Class; 4] = [Class::Call, Class::Login, Class::Denial, Class::Request];

    fn of(event: &Event) -> Class {
        match event.outcome {
            Outcome::Denied => Class::Denial,
            Outcome::Failed | Outcome::Unknown => Class::Call,
            Outcome::Allowed if event.frees_space || event.creates_log => Class::Call,
            Outcome::Allowed if event.action == LOGIN => Class::Login,
            Outcome::Allowed => Class::Request,
        }
    }

    fn bytes_max(self) -> usize {
        if self == Class::Request { 5 * MIB } else { MIB }
    }

    fn name(self) -> &'static str {
        match self {
            Class::Call => "calls",
            Class::Login => "logins",
            Class::Denial => "denials",
            Class::Request => "requests",
        }
    }
}

/// Events that have no record yet.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    first_ms: u64,
    count: u64,
}

impl Tally {
    fn add(&mut self, time_ms: u64, count: u64) {
        if self.count == 0 {
            self.first_ms = time_ms;
        }
        self.count += count;
    }
}

/// The time of an event, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// Time since 1970, for records.
    pub wall_ms: u64,
    /// Time on the monotonic clock, for periods and budgets.
    pub mono_ms: u64,
}

/// The waiting records of one node.
#[derive(Debug)]
pub(super) struct Buffer {
    node: NodeId,
    queue: VecDeque<(Class, Bytes)>,
    /// Bytes in the queue, by class.
    bytes: [usize; 4],
    /// Events that did not fit into the queue, by class.
    lost: [Tally; 4],
    period_began_ms: u64,
    /// The repetitions of this period's events. The budgets bound the number of denials among them.
    repeats: HashMap<Event, Tally>,
    /// Number of logins and data requests in `repeats`.
    counted: usize,
    /// Number of this period's denials with records of their own, by source.
    sources: HashMap<Event, u32>,
    /// Pays for the first denials of each source and for its summary, so that one flooding source hides no other.
    first_budget: Bucket,
    further_budget: Bucket,
}

impl Buffer {
    pub fn new(node: NodeId) -> Buffer {
        Buffer {
            node,
            queue: VecDeque::new(),
            bytes: [0; 4],
            lost: Default::default(),
            period_began_ms: 0,
            repeats: HashMap::new(),
            counted: 0,
            sources: HashMap::new(),
            first_budget: Bucket::new(BUDGET_BYTES_PER_S, BUDGET_BYTES),
            further_budget: Bucket::new(BUDGET_BYTES_PER_S, BUDGET_BYTES),
        }
    }

    /// Queues the record of an event, or counts the event as a repetition.
    pub fn add(&mut self, now: Moment, event: Event) {
        self.advance(now);
        let class = Class::of(&event);
        if class == Class::Call {
            return self.enqueue(&event, now.wall_ms, 1);
        }
        let mut event = event.shortened();
        if class == Class::Denial && !self.repeats.contains_key(&event) {
            event = self.within_budget(now, event);
        }
        if let Some(repeats) = self.repeats.get_mut(&event) {
            return repeats.add(now.wall_ms, 1);
        }
        self.enqueue(&event, now.wall_ms, 1);
        if class == Class::Denial || self.counted < COUNTED_MAX {
            self.counted += usize::from(class != Class::Denial);
            self.repeats.insert(event, Tally::default());
        }
    }

    /// A new denial itself, or the most exact summary that the budgets allow.
    fn within_budget(&mut self, now: Moment, denial: Event) -> Event {
        let (node, source) = (self.node, denial.of_source());
        // An event can cause a second record, for its repetitions.
        let pays = |budget: &mut Bucket, event: &Event| {
            budget.take(now.mono_ms, 2 * event.encode(node, now.wall_ms, 1).len() as u64).is_ok()
        };
        let earlier = self.sources.get(&source).copied().unwrap_or(0);
        if earlier < FIRST_DENIALS_MAX && pays(&mut self.first_budget, &denial)
            || earlier < SOURCE_DENIALS_MAX && pays(&mut self.further_budget, &denial)
        {
            self.sources.insert(source, earlier + 1);
            denial
        } else if self.repeats.contains_key(&source) || pays(&mut self.first_budget, &source) {
            source
        } else {
            denial.of_api()
        }
    }

    fn enqueue(&mut self, event: &Event, time_ms: u64, count: u64) {
        let (class, record) = (Class::of(event), event.encode(self.node, time_ms, count));
        if self.bytes[class as usize] + record.len() > class.bytes_max() {
            return self.lost[class as usize].add(time_ms, count);
        }
        self.bytes[class as usize] += record.len();
        self.queue.push_back((class, record));
    }

    /// Ends the period if it is over.
    pub fn advance(&mut self, now: Moment) {
        if now.mono_ms >= self.period_began_ms + PERIOD_MS {
            self.period_began_ms = now.mono_ms;
            self.end_period();
        }
    }

    /// Queues the records of all counted repetitions.
    pub fn end_period(&mut self) {
        (self.sources, self.counted) = (HashMap::new(), 0);
        let repeats = mem::take(&mut self.repeats).into_iter();
        let mut repeats: Vec<_> = repeats.filter(|(_, tally)| tally.count > 0).collect();
        repeats.sort_by_key(|(_, tally)| tally.first_ms);
        for (event, Tally { first_ms, count }) in repeats {
            self.enqueue(&event, first_ms, count);
        }
    }

    /// Removes the records of the next append: the gaps, and then the oldest records.
    pub fn take_batch(&mut self) -> Vec<Bytes> {
        let mut batch = Vec::new();
        for class in Class::ALL {
            let Tally { first_ms, count } = mem::take(&mut self.lost[class as usize]);
            if count > 0 {
                batch.push(gap(format!("overflow of {}", class.name())).encode(self.node, first_ms, count));
            }
        }
        let mut bytes = 0;
        while batch.len() < APPEND_RECORDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some((class, record)) = self.queue.pop_front()
        {
            self.bytes[class as usize] -= record.len();
            bytes += record.len();
            batch.push(record);
        }
        batch
    }
}

/// The event that stands for lost records.
pub(super) fn gap(cause: String) -> Event {
    Event::of_node("gap", cause, Outcome::Unknown)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn at(ms: u64) -> Moment {
        Moment { wall_ms: ms, mono_ms: ms }
    }

    fn event(source: u32, key: impl std::fmt::Display, outcome: Outcome) -> Event {
        Event {
            address: Some(source.to_be_bytes().into()),
            ..Event::of_node("read", key.to_string(), outcome)
        }
    }

    fn drain(buffer: &mut Buffer) -> Vec<Value> {
        let batches = std::iter::repeat_with(|| buffer.take_batch()).take_while(|batch| !batch.is_empty());
        batches.flatten().map(|record| serde_json::from_slice(&record).unwrap()).collect()
    }

    fn total(records: &[Value]) -> u64 {
        records.iter().map(|record| record["count"].as_u64().unwrap()).sum()
    }

    #[test]
    fn the_first_event_is_queued_at_once_and_its_repetitions_after_the_period() {
        let mut buffer = Buffer::new(NodeId(0));
        (1..=50).for_each(|ms| buffer.add(at(ms), event(1, "k", Outcome::Denied)));
        assert_eq!(total(&drain(&mut buffer)), 1);
        buffer.advance(at(PERIOD_MS));
        let repeats = drain(&mut buffer);
        assert_eq!((repeats.len(), total(&repeats), repeats[0]["time_ms"].as_u64()), (1, 49, Some(2)));
    }

    #[test]
    fn a_long_flood_stays_within_the_budget_and_hides_no_other_source() {
        let mut buffer = Buffer::new(NodeId(0));
        let (minutes, mut bytes) = (300, 0);
        for minute in 0..minutes {
            let now = at(minute * PERIOD_MS);
            (0..240)
                .for_each(|key| buffer.add(now, event(1, format!("{:0100}", key % 120), Outcome::Denied)));
            buffer.add(now, event(2, "other", Outcome::Denied));
            let records = drain(&mut buffer);
            assert!(records.iter().any(|record| record["resource"] == "other"), "minute {minute}");
            bytes += records.iter().map(|record| record.to_string().len() as u64).sum::<u64>();
        }
        assert!(bytes <= BUDGET_BYTES + 2 * BUDGET_BYTES_PER_S * 60 * minutes, "{bytes} bytes");
    }

    #[test]
    fn denials_of_very_many_sources_end_in_one_summary() {
        let mut buffer = Buffer::new(NodeId(0));
        let mut records = Vec::new();
        for source in 0..40_000 {
            buffer.add(at(0), event(source, "k", Outcome::Denied));
            records.extend(drain(&mut buffer));
        }
        buffer.end_period();
        records.extend(drain(&mut buffer));
        assert_eq!(total(&records), 40_000);
        assert_eq!(records.iter().filter(|record| record["address"].is_null()).count(), 2);
    }

    #[test]
    fn an_overflow_leaves_a_gap_and_displaces_no_other_class() {
        let mut buffer = Buffer::new(NodeId(0));
        (0..6_000).for_each(|key| buffer.add(at(0), event(1, format!("{key:01000}"), Outcome::Allowed)));
        buffer.add(at(0), event(1, "call", Outcome::Failed));
        let records = drain(&mut buffer);
        assert_eq!(records[0]["action"], "gap");
        assert_eq!(records[0]["resource"], "overflow of requests");
        assert_eq!(records.last().unwrap()["resource"], "call");
        assert_eq!(total(&records), 6_001);
    }

    proptest! {
        #[test]
        fn every_event_is_counted_once(
            events in prop::collection::vec((0..400_u64, 0..2_u32, 0..300_u32, 0..5_usize), 0..600),
        ) {
            let outcomes = [Outcome::Allowed, Outcome::Failed, Outcome::Denied];
            let (mut buffer, mut ms) = (Buffer::new(NodeId(0)), 0);
            for &(pause_ms, source, key, outcome) in &events {
                ms += pause_ms;
                buffer.add(at(ms), event(source, key, outcomes[outcome.min(2)]));
            }
            buffer.end_period();
            prop_assert_eq!(total(&drain(&mut buffer)), events.len() as u64);
            prop_assert_eq!(buffer.bytes, [0; 4]);
        }
    }
}
