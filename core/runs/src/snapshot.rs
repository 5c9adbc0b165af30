//! The rows that some operations of one shard have read. They may come from several reads, so a transaction must compare
//! each row on which it depends.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnRefusal, TxnResult, prefix_range};
use stream::{Answer, JobAnswer, JobQuery, Partition};
use types::{ErrorCode, Problem, unexpected};

use crate::queue::has_queue;
use crate::store::{Store, ask_streams};

/// Most keys and ranges of one read.
const READS_MAX: usize = 2_048;
/// Most bytes of a snapshot, which bounds the memory of a request.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The rows that operations lack.
#[derive(Debug, Default)]
pub(crate) struct Missing {
    pub keys: BTreeSet<Vec<u8>>,
    pub prefixes: BTreeSet<Vec<u8>>,
    /// Queues and offsets.
    pub jobs: BTreeSet<(String, u64)>,
    pub queues: BTreeSet<String>,
}

impl Missing {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty() && self.jobs.is_empty() && self.queues.is_empty()
    }
}

pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The revision and the value of each key; `None` if the key does not exist.
    pub keys: BTreeMap<Vec<u8>, Option<(u64, Vec<u8>)>>,
    /// All keys with each prefix, at one instant.
    pub prefixes: BTreeMap<Vec<u8>, Rows>,
    /// Whether each job is running or dead.
    pub jobs: BTreeMap<(String, u64), bool>,
    /// The refusal of each queue whose name another stream has.
    pub queues: BTreeMap<String, Option<Problem>>,
    bytes: usize,
}

impl Snapshot {
    pub async fn load<S: Store>(&mut self, store: &S, missing: Missing) -> Result<(), Problem> {
        let mut all: Vec<TxnOp> = missing.keys.into_iter().map(|key| TxnOp::Get { key }).collect();
        all.extend(missing.prefixes.iter().map(|prefix| TxnOp::range(prefix_range(prefix), 0, false)));
        let mut reads: Vec<Vec<TxnOp>> = all.chunks(READS_MAX).map(<[TxnOp]>::to_vec).collect();
        while let Some(mut ops) = reads.pop() {
            let txn = Txn { then: ops.clone(), ..Txn::default() };
            let QueryAnswer::Txn(outcome) = store.read(Query::Txn(txn)).await? else {
                return Err(unexpected());
            };
            match outcome {
                TxnOutcome::Done { results, .. } => self.add(ops, results)?,
                // The sizes of the rows are unknown before the read.
                TxnOutcome::Refused {
                    refusal: TxnRefusal::TooManyBytes | TxnRefusal::TooManyKeys, ..
                } if ops.len() > 1 => {
                    reads.push(ops.split_off(ops.len() / 2));
                    reads.push(ops);
                }
                TxnOutcome::Refused { refusal, .. } => return Err(refusal.problem()),
            }
        }
        for (queue, offset) in missing.jobs {
            let is_held = is_held(store, &queue, offset).await?;
            self.jobs.insert((queue, offset), is_held);
        }
        for queue in missing.queues {
            let mut refusal = None;
            if !store.knows_queue(&queue) {
                match has_queue(store, &queue).await {
                    Ok(true) => store.note_queue(&queue),
                    Ok(false) => {}
                    Err(problem) if problem.code == ErrorCode::Conflict => refusal = Some(problem),
                    Err(problem) => return Err(problem),
                }
            }
            self.queues.insert(queue, refusal);
        }
        Ok(())
    }

    pub fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    fn add(&mut self, ops: Vec<TxnOp>, results: Vec<TxnResult>) -> Result<(), Problem> {
        if ops.len() != results.len() {
            return Err(unexpected());
        }
        for read in ops.into_iter().zip(results) {
            match read {
                (TxnOp::Get { key }, TxnResult::Get { row }) => {
                    self.bytes += row.as_ref().map_or(0, |row| row.value.len());
                    self.keys.insert(key, row.map(|row| (row.mod_revision, row.value)));
                }
                (TxnOp::Range { range, .. }, TxnResult::Range { items, next: None, .. }) => {
                    let rows: Rows = items.into_iter().map(|item| (item.key, item.row.value)).collect();
                    self.bytes += rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
                    self.prefixes.insert(range.start, rows);
                }
                _ => return Err(unexpected()),
            }
        }
        if self.is_full() {
            let message = format!("the operation reads more than {BYTES_MAX} bytes");
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                message,
                "send fewer steps at once",
            ));
        }
        Ok(())
    }
}

async fn is_held<S: Store>(store: &S, queue: &str, offset: u64) -> Result<bool, Problem> {
    let query = JobQuery::Status { at: Partition::new(queue, 0), offset };
    match ask_streams(store, stream::Query::Jobs { group: queue.to_owned(), query }).await {
        Ok(Answer::Jobs(JobAnswer::Status { outlasts_record, .. })) => Ok(outlasts_record),
        Ok(_) => Err(unexpected()),
        Err(problem) if matches!(problem.code, ErrorCode::StreamNotFound | ErrorCode::GroupNotFound) => {
            Ok(false)
        }
        Err(problem) => Err(problem),
    }
}
