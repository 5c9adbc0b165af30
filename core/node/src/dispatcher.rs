//! The leader of a keyspace's shard 0 appends the named records and the schedules' records that are due.
//!
//! Each shard with partitions has its own queue, and at most one transaction under way, so a stopped shard delays no
//! other. The rows stay due until their transaction is decided, so a later round or leader repeats a failure.

use std::collections::BTreeMap;

use keyspace::{Command, Outcome, Txn};
use storage::{ReadRows, Store, StoreError};
use stream::{
    Dispatch, DispatchPage, Partition, PartitionAction, RecordPosition, Refusal, Route, RoutedStep, TxnStep,
};
use types::{GroupId, Now, Problem, Role, contract::Ack};

use crate::{
    api::{Op, Options, Reply, ReplyBody, Request},
    directory::Directory,
    raft::RaftGroups,
    request::{Origin, Submission},
};

/// Interval of the rounds while no transaction ends, in milliseconds. It bounds the lateness of a record.
const ROUND_MS: u64 = 50;
/// Most rows of a transaction. Their records take about as long as the largest append.
const PAGE_ROWS: usize = stream::limits::APPEND_RECORDS_MAX;
/// Time limit of a transaction, in milliseconds.
const TIMEOUT_MS: u64 = 2_000;
/// Pause after a failed transaction, in milliseconds.
const RETRY_MS: u64 = 200;

/// The dispatch for all keyspaces whose shard 0 this node leads, by the group of that shard.
#[derive(Debug, Default)]
pub(crate) struct Dispatchers {
    led: BTreeMap<GroupId, Dispatcher>,
    next_round_ms: u64,
}

#[derive(Debug, Default)]
struct Dispatcher {
    term: u64,
    /// An applied index, and each queue's first time there. Waiting rows thus cost an idle shard no read.
    times: (u64, BTreeMap<u32, u64>),
    queues: BTreeMap<u32, Queue>,
}

#[derive(Debug)]
struct Queue {
    /// End of a pause; the highest number while a transaction is under way.
    not_before_ms: u64,
    /// One changed row refuses a whole page, so pages shrink until they pass between the clients' changes.
    rows_max: usize,
    result: Option<Result<Reply, Problem>>,
    /// The unique jobs that the transaction under way appends in another shard.
    unique: Vec<(Partition, Route, String)>,
}

impl Queue {
    /// Returns the steps that tell shard 0 the offsets of the unique jobs. They precede the next page, which needs them.
    fn take_result(&mut self, now: Now) -> Vec<TxnStep> {
        let Some(result) = self.result.take() else { return Vec::new() };
        let mut positions = Vec::new();
        (self.not_before_ms, self.rows_max) = match result.map(|reply| reply.body) {
            Ok(ReplyBody::Outcome(Outcome::Stream { result: Err(Refusal::Taken), .. })) => {
                (0, self.rows_max.div_ceil(2))
            }
            // Shard 0 has lost track of an earlier job. It gets the offset now, and the next page has its decision.
            Ok(ReplyBody::Outcome(Outcome::Stream {
                result: Err(Refusal::UntrackedJob { at, name, offset }),
                ..
            })) => {
                self.unique.retain(|job| job.0 == at && job.2 == name);
                positions.push(RecordPosition { partition: at.partition, offset: Some(offset), delay: None });
                (0, self.rows_max.div_ceil(2))
            }
            Ok(ReplyBody::Outcome(
                Outcome::StreamTxn { appended, .. } | Outcome::Across { appended, .. },
            )) => {
                positions = appended;
                (0, PAGE_ROWS.min(2 * self.rows_max))
            }
            // The node has noted the failure for the log and the metrics.
            _ => (now.mono_ms + RETRY_MS, self.rows_max),
        };
        let note = |((at, route, name), RecordPosition { offset, .. })| {
            Some(TxnStep::routed(
                at,
                route,
                PartitionAction::Dispatch(Dispatch::Appended { name, offset: offset? }),
            ))
        };
        self.unique.drain(..).zip(positions).filter_map(note).collect()
    }
}

fn unique_job(step: &TxnStep) -> Option<(Partition, Route, String)> {
    let TxnStep::Routed(RoutedStep { at, route, action: PartitionAction::AppendUnique { name, .. } }) = step
    else {
        return None;
    };
    Some((at.clone(), *route, name.clone()))
}

impl Dispatchers {
    /// Whether [`Dispatchers::poll`] may have work.
    pub fn is_due(&self, now: Now) -> bool {
        now.mono_ms >= self.next_round_ms
    }

    pub fn on_result(&mut self, first: GroupId, term: u64, shard: u32, result: Result<Reply, Problem>) {
        let dispatcher = self.led.get_mut(&first).filter(|dispatcher| dispatcher.term == term);
        if let Some(queue) = dispatcher.and_then(|dispatcher| dispatcher.queues.get_mut(&shard)) {
            (queue.result, self.next_round_ms) = (Some(result), 0);
        }
    }

    /// Returns the transactions that are due.
    pub fn poll(
        &mut self,
        now: Now,
        directory: &Directory,
        raft: &RaftGroups,
        store: &Store,
    ) -> Result<Vec<Submission>, StoreError> {
        self.next_round_ms = now.mono_ms + ROUND_MS;
        let led_term = |first| {
            let group = raft.get(first)?;
            (group.raft().role() == Role::Leader && group.differs().is_none()).then(|| group.raft().term())
        };
        self.led.retain(|first, dispatcher| led_term(*first) == Some(dispatcher.term));
        let mut submissions = Vec::new();
        for (name, keyspace) in directory.iter() {
            let first = keyspace.group;
            let Some(term) = led_term(first) else { continue };
            let Dispatcher { times, queues, .. } =
                self.led.entry(first).or_insert_with(|| Dispatcher { term, ..Dispatcher::default() });
            let applied = store.state(first).applied_index;
            if times.0 != applied {
                *times = (applied, stream::dispatch_times(store, first)?);
            }
            let is_due = |shard: &u32| times.1.get(shard).is_some_and(|due_ms| *due_ms <= now.wall_ms);
            for shard in times.1.keys().copied().filter(is_due) {
                queues.entry(shard).or_insert(Queue {
                    not_before_ms: 0,
                    rows_max: PAGE_ROWS,
                    result: None,
                    unique: Vec::new(),
                });
            }
            for (&shard, queue) in queues {
                let mut steps = queue.take_result(now);
                if steps.is_empty() && is_due(&shard) && now.mono_ms >= queue.not_before_ms {
                    let page = DispatchPage { shard, now_ms: now.wall_ms, rows_max: queue.rows_max };
                    steps = stream::dispatch_page(store, first, page)?;
                    queue.unique = steps.iter().filter(|_| shard != 0).filter_map(unique_job).collect();
                }
                if steps.is_empty() {
                    continue;
                }
                queue.not_before_ms = u64::MAX;
                let op = Op::Command(Command::StreamTxn { txn: Txn::default(), streams: steps.into() });
                let options =
                    Options { shard: Some(0), ack: Some(Ack::Quorum), may_cross: true, ..Options::default() };
                let request = Request { keyspace: name.to_owned(), op, options };
                let origin = Origin::Dispatch { first, term, shard };
                submissions.push(Submission::new(origin, request, now.mono_ms + TIMEOUT_MS));
            }
        }
        Ok(submissions)
    }
}
