//! Writes to each key and the events that watches received, as an ordered log.

use std::collections::BTreeMap;

use check::{Action, Answer, Completion, DeliveryHistory, History, Kind, LogForm};

use crate::{checks::histories::short, world::plan::KEYSPACES};

/// Largest number of messages in one poll. The changes that a watch receives without a gap count as one poll, up to
/// this number.
const POLL_MESSAGES_MAX: usize = 64;
/// Message for a deletion. All deletions of a key thus are the same message, sent repeatedly.
const DELETED: &str = "(deleted)";

/// The changes of one key that a watch received without a gap.
#[derive(Clone, Debug, Default)]
struct Segment {
    time_us: u64,
    from: u64,
    next: u64,
    messages: Vec<(u64, String)>,
}

/// The histories of written values and of the changes that watches received.
#[derive(Debug, Default)]
pub struct LogHistories {
    /// Changes since the last gap, by watcher, keyspace and key. They are not in `closed` yet.
    open: BTreeMap<(usize, usize, String), Segment>,
    closed: Vec<((usize, usize, String), Segment)>,
    /// Writes that no majority had to acknowledge: time, keyspace, key and value.
    early: Vec<(u64, usize, String, String)>,
}

impl LogHistories {
    /// Records a write that may be lost.
    pub fn sent_early(&mut self, now_us: u64, keyspace: usize, key: &str, value: String) {
        self.early.push((now_us, keyspace, key.to_owned(), value));
    }

    /// Records the revisions from `from` to `next`, without `next`, that a watch received of a key. At most one of
    /// them changed the key.
    pub fn record_changes(
        &mut self,
        now_us: u64,
        watcher: usize,
        keyspace: usize,
        key: &str,
        (from, next): (u64, u64),
        change: Option<(u64, Option<String>)>,
    ) {
        let name = (watcher, keyspace, key.to_owned());
        let open = self.open.entry(name.clone()).or_default();
        if open.next != from || open.messages.len() == POLL_MESSAGES_MAX {
            let done = std::mem::replace(open, Segment { from, ..Segment::default() });
            if done.next > done.from {
                self.closed.push((name, done));
            }
        }
        (open.time_us, open.next) = (now_us, next);
        let change = change.map(|(revision, value)| (revision, value.unwrap_or(DELETED.to_owned())));
        open.messages.extend(change);
    }

    /// Returns the values that watches received, with keyspace and revision.
    pub fn values(&self) -> impl Iterator<Item = (usize, u64, &str)> {
        let all = self.closed.iter().map(|(name, segment)| (name, segment)).chain(&self.open);
        all.flat_map(|((_, keyspace, _), segment)| {
            segment.messages.iter().map(|(revision, value)| (*keyspace, *revision, value.as_str()))
        })
    }

    /// Builds the delivery history of a keyspace. Events of the same instant are in the order that allows the most:
    /// requests before responses.
    pub fn history(&self, keyspace: usize, written: &History) -> DeliveryHistory {
        let mut events: Vec<(u64, u8, u64, Kind, LogForm)> = Vec::new();
        let mut process = 0;
        for (time_us, _, key, value) in self.early.iter().filter(|(_, of, ..)| *of == keyspace) {
            process += 1;
            events.push((*time_us, 0, process, Kind::Invoke, send(keyspace, key, value, None)));
        }
        for op in written.ops() {
            let value = match &op.action {
                Action::Delete { .. } => DELETED.to_owned(),
                changes => match changes.value() {
                    Some(value) => short(value),
                    None => continue,
                },
            };
            let (kind, offset) = match &op.completed {
                Some((_, Completion::Ok(Answer::Written { revision }))) => (Kind::Ok, *revision),
                Some((_, Completion::Ok(Answer::Deleted { existed: Some(true), revision }))) => {
                    (Kind::Ok, *revision)
                }
                // The key did not exist, so nothing was deleted.
                Some((_, Completion::Ok(_))) => continue,
                Some((_, Completion::Fail { .. } | Completion::Differs { .. })) => (Kind::Fail, None),
                Some((_, Completion::Unknown)) | None => (Kind::Unknown, None),
            };
            process += 1;
            let key = op.action.key();
            events.push((op.invoked.time_us, 0, process, Kind::Invoke, send(keyspace, key, &value, None)));
            if let Some((ended, _)) = &op.completed {
                events.push((ended.time_us, 1, process, kind, send(keyspace, key, &value, offset)));
            }
        }
        let segments = self.closed.iter().map(|(name, segment)| (name, segment)).chain(&self.open);
        for ((watcher, _, key), segment) in segments.filter(|((_, of, _), _)| *of == keyspace) {
            process += 1;
            let consumer = format!("watch {watcher}");
            let asked = poll(keyspace, key, &consumer, segment, false);
            events.push((segment.time_us, 1, process, Kind::Invoke, asked));
            events.push((
                segment.time_us,
                1,
                process,
                Kind::Ok,
                poll(keyspace, key, &consumer, segment, true),
            ));
        }
        // The sort is stable, so the events of a process stay in order.
        events.sort_by_key(|(time_us, rank, ..)| (*time_us, *rank));
        let mut history = DeliveryHistory::new();
        for (time_us, _, process, kind, form) in events {
            history.add(process, kind, time_us, form).expect("each process asks once");
        }
        history
    }
}

fn log(keyspace: usize, key: &str) -> String {
    format!("{}/{key}", KEYSPACES[keyspace])
}

fn send(keyspace: usize, key: &str, value: &str, offset: Option<u64>) -> LogForm {
    let (log, value) = (log(keyspace, key), value.to_owned());
    LogForm::send(log, value, offset)
}

fn poll(keyspace: usize, key: &str, consumer: &str, segment: &Segment, answered: bool) -> LogForm {
    LogForm::Poll {
        log: log(keyspace, key),
        consumer: Some(consumer.to_owned()),
        group: None,
        from: Some(segment.from),
        keys: None,
        messages: if answered { segment.messages.clone() } else { Vec::new() },
        next: answered.then_some(segment.next),
        at_end: false,
        compacted: Vec::new(),
        aborted: Vec::new(),
    }
}
