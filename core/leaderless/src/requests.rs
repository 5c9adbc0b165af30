//! Client requests, which are tracked from their arrival until their reply or deadline.

use std::collections::BTreeMap;

use types::clock::{Dot, VersionVector};
use values::{Answer, Value};

use crate::{
    listing::Span, outbox::Outbox, placement::CopyCounts, record::Change, replica::reading::PendingRead,
    superseded::SupersededRecord,
};

/// Request of a client to a replica. The caller has checked its keys and operations against the limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Change a value.
    Change {
        /// Key of the value.
        key: Vec<u8>,
        /// The change.
        change: Change,
        /// Number of disks that must have the change before it is answered, this replica's included: 1 at least.
        copies: u32,
        /// Changes that the client has seen. The change is made only once the replica has all of them.
        after: VersionVector,
    },
    /// Read a value as it is on replicas' disks.
    Read {
        /// Key of the value.
        key: Vec<u8>,
        /// Number of copies to merge, this replica's included: 1 at least.
        copies: u32,
        /// Greatest age of the value, in milliseconds; `None`: any.
        age_ms_max: Option<u64>,
        /// Changes that the client has seen, for a causal read; none for an eventual one.
        after: VersionVector,
    },
    /// Read one member or field of a value as it is on this replica's disk. The reply may also contain other members or
    /// fields.
    ReadPart {
        /// The value's key.
        key: Vec<u8>,
        /// The member or field.
        name: Vec<u8>,
        /// As for [`Request::Read`].
        after: VersionVector,
    },
    /// Read a page of keys with their values, in key order. The page is a snapshot of this replica's disk.
    List {
        /// Range of keys.
        span: Span,
        /// Greatest number of keys; fewer are listed when they are long.
        keys_max: usize,
        /// Whether every listed value must have its causes. If so, the request waits while any value is ahead.
        causal: bool,
        /// Whether the page begins at the highest key.
        descending: bool,
        /// As for [`Request::Read`].
        after: VersionVector,
    },
    /// Count keys.
    Count {
        /// Range of keys.
        span: Span,
        /// Maximum number of keys.
        keys_max: u64,
        /// As for [`Request::Read`].
        after: VersionVector,
    },
    /// Count the replicas that have on disk all changes that the client has seen. Answered once `copies` replicas do,
    /// or at the deadline.
    Spread {
        /// Changes that the client has seen.
        after: VersionVector,
        /// Number of copies to wait for, this replica's included.
        copies: u32,
    },
    /// Add items from a backup to the list of superseded writes. Answered once they are on this replica's disk. The
    /// other replicas fetch them.
    Relist {
        /// The items.
        writes: Vec<SupersededRecord>,
        /// As for [`Request::Read`].
        after: VersionVector,
    },
}

impl Request {
    /// Gives a change or a read the number of copies that has the same level by other counts.
    pub fn convert_copies(&mut self, from: CopyCounts, to: CopyCounts) {
        if let Request::Change { copies, .. } | Request::Read { copies, .. } = self {
            *copies = from.convert(*copies, to);
        }
    }

    /// Changes that the client has seen.
    pub(crate) fn after(&self) -> &VersionVector {
        match self {
            Request::Change { after, .. }
            | Request::Read { after, .. }
            | Request::ReadPart { after, .. }
            | Request::List { after, .. }
            | Request::Count { after, .. }
            | Request::Relist { after, .. }
            | Request::Spread { after, .. } => after,
        }
    }

    /// Removes the changes that `known` lacks from those that the client has seen.
    pub(crate) fn keep_causes(&mut self, known: &VersionVector) {
        let (Request::Change { after, .. }
        | Request::Read { after, .. }
        | Request::ReadPart { after, .. }
        | Request::List { after, .. }
        | Request::Count { after, .. }
        | Request::Relist { after, .. }
        | Request::Spread { after, .. }) = self;
        for Dot { actor, counter } in std::mem::take(after).dots() {
            let counter = counter.min(known.get(actor));
            if counter > 0 {
                after.add(Dot { actor, counter }).expect("it has no more actors than before");
            }
        }
    }

    /// Whether the request lists several values, none of which may appear without its causes.
    pub(crate) fn is_causal_list(&self) -> bool {
        matches!(self, Request::List { causal: true, .. })
    }

    /// Greatest age of the values that may be read.
    pub(crate) fn age_ms_max(&self) -> Option<u64> {
        match self {
            Request::Read { age_ms_max, .. } => *age_ms_max,
            _ => None,
        }
    }

    /// Whether the request may have to wait for the log or for other replicas, even if this replica has all its causes.
    pub(crate) fn waits_for_others(&self) -> bool {
        match self {
            Request::Change { .. } | Request::Spread { .. } | Request::Relist { .. } => true,
            Request::Read { copies, age_ms_max, .. } => *copies > 1 || age_ms_max.is_some(),
            Request::ReadPart { .. } | Request::List { .. } | Request::Count { .. } => false,
        }
    }
}

/// A replica's answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The change is made.
    Changed {
        /// Answer of each operation; none for a deletion.
        answers: Vec<Answer>,
        /// Whether there was anything to change: false for the deletion of a missing key.
        changed: bool,
        /// Number of disks that have the change.
        copies: u32,
        /// The client's new causal context, which it sends with its next requests to any replica.
        context: VersionVector,
    },
    /// The value.
    Value {
        /// `None` if the key does not exist.
        value: Option<Value>,
        /// Number of copies that were merged.
        copies: u32,
        /// Maximum age of the reply, in milliseconds. The reply includes every change that any replica acknowledged
        /// longer ago. `None` if the age is unknown.
        age_ms: Option<u64>,
        /// Causal context of the answer, as for a change.
        context: VersionVector,
    },
    /// A page of keys.
    Listed {
        /// Keys with their values.
        items: Vec<(Vec<u8>, Value)>,
        /// Where the next page starts; `None` after the last.
        next: Option<Vec<u8>>,
        /// Causal context of the answer, as for a change.
        context: VersionVector,
    },
    /// Number of keys.
    Counted {
        /// Number of keys.
        count: u64,
        /// Key at which counting continues; `None` after the last.
        next: Option<Vec<u8>>,
        /// Causal context of the answer, as for a change.
        context: VersionVector,
    },
    /// Reply to a count of the replicas that have the client's changes on disk.
    Spread {
        /// Number of replicas, this one included.
        copies: u32,
    },
}

/// Reasons why a request failed, or did not get the requested guarantee.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// Nothing was done: the operations do not fit the value.
    #[error("{0}")]
    Operation(values::Refusal),
    /// Nothing was done: until the deadline the replica lacked something that the client has seen.
    #[error("this replica has not received all changes that the session has seen: it is at {seen}")]
    Behind {
        /// Changes that it has seen.
        seen: VersionVector,
    },
    /// Nothing was done: until the deadline the replica had values from another replica without all their dependencies.
    #[error(
        "this replica is copying values from another replica, and still lacks changes that they depend on"
    )]
    Ahead,
    /// The change is made and will reach every replica, but at the deadline it was on fewer disks than requested.
    #[error("the change is applied, but on the disks of only {copies} of the requested {asked} replicas")]
    FewCopies {
        /// Number of disks that have the change.
        copies: u32,
        /// Number that was requested.
        asked: u32,
    },
    /// Nothing was done: by the deadline the replica could not prove that its copy is as fresh as requested.
    #[error(
        "this replica's copy may be older than {asked_ms} ms: another replica has not responded, or has not sent all its changes"
    )]
    Old {
        /// Greatest age that was requested, in milliseconds.
        asked_ms: u64,
    },
    /// Nothing was done: too few replicas responded.
    #[error("only {copies} of the requested {asked} replicas responded")]
    FewAnswers {
        /// Number of copies, this replica's included.
        copies: u32,
        /// Number that was requested.
        asked: u32,
    },
    /// The outcome is unknown: the log did not confirm the change by the deadline.
    #[error("the log did not confirm the change in time: it may still be applied")]
    LogSlow,
    /// Nothing was done: too many requests wait.
    #[error("{waiting} requests are already waiting")]
    Overloaded {
        /// Number of waiting requests.
        waiting: usize,
    },
}

/// A change that waits for the log, or for copies.
#[derive(Clone, Debug)]
pub(crate) struct PendingChange {
    pub id: u64,
    pub copies: u32,
    pub deadline_ms: u64,
}

/// A change that is made and waits for copies.
#[derive(Clone, Debug)]
pub(crate) struct ReplicatingChange {
    pub pending: PendingChange,
    pub answers: Vec<Answer>,
    pub context: VersionVector,
}

/// A client that waits for copies of all that it has seen.
#[derive(Clone, Debug)]
pub(crate) struct CopiesWait {
    pub pending: PendingChange,
    pub after: VersionVector,
}

/// All waiting requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    /// Requests that wait for their causes or for progress reports of other replicas, in order of arrival.
    pub causes: Vec<(u64, u64, Request)>,
    /// Requests that wait for changes which this replica has not heard of, with the time at which that was noticed.
    pub doubted: BTreeMap<u64, u64>,
    /// Changes that wait for copies, by their number.
    pub copying: BTreeMap<u64, ReplicatingChange>,
    /// Requests that wait for copies of all that their clients have seen.
    pub counting: Vec<CopiesWait>,
    /// Reads that wait for copies, by the number of their question.
    pub reading: BTreeMap<u64, PendingRead>,
    /// Number of changes that wait for the log.
    pub logging: usize,
}

impl Requests {
    pub fn len(&self) -> usize {
        self.causes.len() + self.copying.len() + self.counting.len() + self.reading.len() + self.logging
    }

    /// Removes and returns the changes that have enough copies. An earlier change never has fewer copies than a later
    /// one.
    pub fn copied(&mut self, outbox: &Outbox) -> Vec<(u32, ReplicatingChange)> {
        let least = outbox.placement.holders.count().min(2);
        let spread = self
            .copying
            .iter()
            .map(|(counter, copying)| (*counter, outbox.copies(*counter), copying.pending.copies));
        let spread = spread.take_while(|(_, copies, _)| *copies >= least);
        let spread = spread.filter(|(counter, _, asked)| outbox.has_copies(*counter, *asked));
        let done: Vec<(u64, u32)> = spread.map(|(counter, copies, _)| (counter, copies)).collect();
        let take = |(counter, copies)| Some((copies, self.copying.remove(&counter)?));
        done.into_iter().filter_map(take).collect()
    }

    /// Removes the requests that have waited for causes until their deadline.
    pub fn without_causes(&mut self, now_ms: u64) -> Vec<(u64, Request)> {
        let late = self.causes.extract_if(.., |(_, deadline_ms, _)| *deadline_ms <= now_ms);
        late.map(|(id, _, request)| (id, request)).collect()
    }

    /// Removes the changes that have waited for copies until their deadline.
    pub fn without_copies(&mut self, now_ms: u64) -> Vec<(u64, PendingChange)> {
        let late = self.copying.extract_if(.., |_, copying| copying.pending.deadline_ms <= now_ms);
        late.map(|(counter, copying)| (counter, copying.pending)).collect()
    }
}
