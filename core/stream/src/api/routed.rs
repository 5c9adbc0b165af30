//! The steps of a transaction in a keyspace with several shards. Each step names its shard through its stream's route,
//! so the commit divides a transaction without any state.

use std::{collections::BTreeSet, ops::Range};

use serde::{Deserialize, Serialize};

use super::{
    Change, DelayedChange, Dispatch, FinishedProof, JobChange, JobToken, NewRecord, Partition, Purpose,
    Removal, Route, TxnPart, TxnStep,
};

/// A step that its shard refuses with `OtherShard`, unless the stream still has this route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedStep {
    pub at: Partition,
    pub route: Route,
    pub action: PartitionAction,
}

/// The jobs of a partition that a declared group has taken, as shard 0 tells them to the partition's shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenJobs {
    /// All jobs below these offsets are taken, and none above them.
    pub partly: Range<u64>,
    /// The offset of a taken job with the same name.
    pub of_name: Option<u64>,
}

/// The effect of a [`RoutedStep`]. A record is as its client has sent it, and goes to the step's partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionAction {
    /// A [`TxnStep::Append`].
    Append(NewRecord),
    /// The record with this index in a [`Change::Append`].
    AppendInBatch(usize, NewRecord),
    /// Appends whatever the stream's limits are, since a refusal would block the letter's origin.
    AppendDeadLetter(NewRecord),
    /// Removes the records below an offset, up to the last stable offset.
    Trim { before: u64 },
    /// In shard 0: the [`Change::Claim`] of a dead letter. Refused with `Taken` unless the contract names `target`.
    ClaimDeadLetter { group: String, token: u64, until: u64, target: String },
    /// In shard 0: refused with `Taken` unless the contract's groups have consumed the records below an offset.
    CheckConsumed { before: u64 },
    /// In shard 0: the job's part of a [`JobChange::AppendLetter`]. Refused with `Taken` unless the
    /// contract names `target`.
    FinishDying { group: String, offset: u64, token: u64, target: String },
    /// A [`TxnStep::Delayed`] for an assigned ID.
    Delayed(DelayedChange),
    /// In shard 0: removes a due named record, or moves a schedule to its next time.
    Dispatch(Dispatch),
    /// Appends the record of a `Dispatch`, whatever the stream's limits are by now.
    AppendDue(NewRecord),
    /// An `AppendDue` for a unique job, unless the partition has an untaken job of that name. The outcome has the
    /// position of either job. Refused with `UntrackedJob` if `taken` does not tell the state of the earlier job.
    AppendUnique { name: String, record: NewRecord, taken: TakenJobs },
    /// An `Append` of a transaction that consumes records. A full queue takes it, since the transaction may drain that queue.
    AppendOfConsumer(NewRecord),
    /// In shard 0: refused with `Taken` unless the jobs that were finished under this proof are still finished.
    CheckFinished(FinishedProof),
    /// Removes the records of such jobs.
    RemoveFinished(Removal),
    /// A [`ReclaimStep::SetFull`](super::ReclaimStep::SetFull) in the partition's shard.
    SetFull(bool),
    /// In shard 0: the same flag, by which that shard refuses named records.
    SetFullCentrally(bool),
}

impl TxnStep {
    pub fn routed(at: Partition, route: Route, action: PartitionAction) -> TxnStep {
        TxnStep::Routed(RoutedStep { at, route, action })
    }

    pub fn stream(&self) -> &str {
        match self {
            TxnStep::Append { stream, .. } | TxnStep::Delayed { stream, .. } => stream,
            TxnStep::CommitOffset { at, .. }
            | TxnStep::CommitPolled { at, .. }
            | TxnStep::Ack { job: JobToken { at, .. }, .. }
            | TxnStep::Cancel { at, .. }
            | TxnStep::Routed(RoutedStep { at, .. }) => &at.stream,
        }
    }

    pub fn action(&self) -> Option<&PartitionAction> {
        if let TxnStep::Routed(step) = self { Some(&step.action) } else { None }
    }

    /// The record that the step appends for a client.
    pub fn record(&self) -> Option<&NewRecord> {
        match (self, self.action()) {
            (TxnStep::Append { record, .. }, _)
            | (
                _,
                Some(
                    PartitionAction::Append(record)
                    | PartitionAction::AppendInBatch(_, record)
                    | PartitionAction::AppendOfConsumer(record),
                ),
            ) => Some(record),
            _ => None,
        }
    }

    /// The client's change of a delayed record or a schedule.
    pub fn delayed(&self) -> Option<&DelayedChange> {
        match (self, self.action()) {
            (TxnStep::Delayed { change, .. }, _) | (_, Some(PartitionAction::Delayed(change))) => {
                Some(change)
            }
            _ => None,
        }
    }

    /// Whether the step stores a client's record, for now or for later.
    pub fn stores_record(&self) -> bool {
        use DelayedChange::{Debounce, Put, PutSchedule};
        self.record().is_some()
            || matches!(self.delayed(), Some(Put { .. } | Debounce { .. } | PutSchedule { .. }))
    }

    /// Whether the outcome has a position for the step.
    pub fn has_position(&self) -> bool {
        self.record().is_some()
            || self.delayed().is_some()
            || matches!(self.action(), Some(PartitionAction::AppendUnique { .. }))
    }

    /// Whether the step belongs in a partition's shard, and so needs a route.
    pub fn needs_route(&self) -> bool {
        matches!(self, TxnStep::Append { .. })
            || matches!(self, TxnStep::Delayed { change, .. } if change.assigned().is_some())
    }

    /// Whether the step moves a group past records.
    pub fn consumes(&self) -> bool {
        !matches!(self, TxnStep::Append { .. } | TxnStep::Routed(_) | TxnStep::Delayed { .. })
    }

    /// Whether the step uses the state that only shard 0 has: groups, named records and schedules.
    pub(crate) fn is_central(&self) -> bool {
        use PartitionAction::{
            CheckConsumed, CheckFinished, ClaimDeadLetter, Dispatch, FinishDying, SetFullCentrally,
        };
        self.consumes()
            || matches!(self, TxnStep::Delayed { .. })
            || matches!(
                self.action(),
                Some(
                    ClaimDeadLetter { .. }
                        | CheckConsumed { .. }
                        | CheckFinished(_)
                        | FinishDying { .. }
                        | Dispatch(_)
                        | SetFullCentrally(_)
                )
            )
    }

    fn shard(&self, shards: u32) -> u32 {
        match self {
            TxnStep::Routed(step) if !self.is_central() => step.route.shard_of(step.at.partition, shards),
            _ => 0,
        }
    }
}

impl Change {
    /// The partition whose record the change moves to the dead letters, and that record's letter.
    pub fn dead_letter(&self) -> Option<(&Partition, &NewRecord)> {
        match self {
            Change::Claim { at, purpose: Purpose::DeadLetter(letter), .. } => Some((at, letter)),
            Change::Jobs { change: JobChange::AppendLetter { job, letter }, .. } => Some((&job.at, letter)),
            _ => None,
        }
    }
}

impl From<Vec<TxnStep>> for TxnPart {
    fn from(then: Vec<TxnStep>) -> TxnPart {
        TxnPart { then, ..TxnPart::default() }
    }
}

impl TxnPart {
    /// The steps of both branches.
    pub fn steps(&self) -> impl Iterator<Item = &TxnStep> {
        self.then.iter().chain(&self.otherwise)
    }

    /// The append that selects the deciding shard; `None` if the transaction uses offsets, or changes delayed records.
    pub fn leading_append(&self) -> Option<&TxnStep> {
        let needs_first_shard = |step: &TxnStep| step.is_central() || step.delayed().is_some();
        self.steps().next().filter(|_| self.compares.is_empty() && !self.steps().any(needs_first_shard))
    }

    /// The shard that decides the transaction; `None` if the part is empty. Offsets thus never need holds.
    pub fn home(&self, shards: u32) -> Option<u32> {
        (*self != TxnPart::default()).then(|| self.leading_append().map_or(0, |step| step.shard(shards)))
    }

    /// The shards with a compare or a step.
    pub fn shards(&self, shards: u32) -> BTreeSet<u32> {
        self.steps().map(|step| step.shard(shards)).chain(self.home(shards)).collect()
    }

    /// The compares and steps of one shard.
    pub fn of_shard(&self, shard: u32, shards: u32) -> TxnPart {
        let own =
            |steps: &[TxnStep]| steps.iter().filter(|step| step.shard(shards) == shard).cloned().collect();
        let compares = if shard == 0 { self.compares.clone() } else { Vec::new() };
        TxnPart { compares, then: own(&self.then), otherwise: own(&self.otherwise) }
    }

    /// The shard of each position in the outcome of a branch.
    pub fn append_shards(&self, succeeded: bool, shards: u32) -> Vec<u32> {
        let steps = if succeeded { &self.then } else { &self.otherwise };
        steps.iter().filter(|step| step.has_position()).map(|step| step.shard(shards)).collect()
    }

    /// Whether the first branch moves a group past records.
    pub fn consumes(&self) -> bool {
        self.then.iter().any(TxnStep::consumes)
    }

    /// Whether the part only removes, finishes or pauses something, which a full disk allows.
    pub fn only_frees(&self) -> bool {
        use DelayedChange::{Cancel, DeleteSchedule, Expect, Pause};
        use PartitionAction::{
            CheckConsumed, CheckFinished, RemoveFinished, SetFull, SetFullCentrally, Trim,
        };
        let frees = |step: &TxnStep| {
            matches!(
                step.delayed(),
                Some(Cancel { .. } | DeleteSchedule { .. } | Expect { .. } | Pause { is_paused: true, .. })
            ) || matches!(
                step.action(),
                Some(
                    Trim { .. }
                        | CheckConsumed { .. }
                        | CheckFinished(_)
                        | RemoveFinished(_)
                        | SetFull(_)
                        | SetFullCentrally(_)
                )
            ) || matches!(step, TxnStep::Ack { .. } | TxnStep::Cancel { .. })
        };
        self.steps().next().is_some() && self.steps().all(frees)
    }

    pub fn is_routed(&self) -> bool {
        self.steps().any(|step| step.action().is_some())
    }

    /// The client's request, if the steps stand for a batch of records.
    pub fn as_batch(&self) -> Option<Change> {
        let first = self
            .then
            .first()
            .filter(|step| matches!(step.action(), Some(PartitionAction::AppendInBatch(..))))?;
        let records = self.then.iter().filter_map(TxnStep::record).cloned().collect();
        Some(Change::Append { stream: first.stream().to_owned(), records })
    }

    /// The client's request, if the steps stand for the run of a schedule.
    pub fn as_run(&self) -> Option<TxnPart> {
        let run =
            self.then.first().filter(|step| matches!(step.delayed(), Some(DelayedChange::Run { .. })))?;
        Some(vec![run.clone()].into())
    }

    /// The part as its client has sent it.
    pub fn without_routes(&self) -> TxnPart {
        let mut part = self.clone();
        for step in part.then.iter_mut().chain(&mut part.otherwise) {
            if let Some(record) = step.record().cloned() {
                *step = TxnStep::Append { stream: step.stream().to_owned(), record };
            } else if let Some(change) = step.delayed().cloned() {
                *step = TxnStep::Delayed { stream: step.stream().to_owned(), change };
            }
        }
        part
    }
}
