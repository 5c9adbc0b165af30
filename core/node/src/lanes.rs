//! Lanes: threads of the driver that apply the committed entries of several Raft groups at once.
//!
//! Applying an entry concerns only the rows of one group. During [`Node::poll_on`](crate::Node::poll_on), each busy
//! group's rows and entries become an [`ApplyJob`]. The poll continues when all jobs have run. Jobs share nothing that
//! changes, so the node's outputs depend neither on the number of threads nor on the order of the jobs.

use keyspace::{ApplyError, Effect, Outcome};
use storage::LentRows;
use types::{Entry, GroupId, LogPosition};

/// The driver's threads.
pub trait Lanes {
    /// Calls [`ApplyJob::run`] once on each job, in any order and on any thread. Returns all jobs, in any order.
    fn run(&mut self, jobs: Vec<ApplyJob>) -> Vec<ApplyJob>;
}

/// Committed entries of one group, with the group's rows.
#[derive(Debug)]
pub struct ApplyJob {
    group: GroupId,
    rows: LentRows,
    entries: Vec<Entry>,
    /// Index at which the node must see the state. The job applies no later entry.
    last_index: u64,
    /// Results of the first entries.
    results: Vec<Applied>,
}

/// The result of applying one entry.
pub(crate) type Applied = Result<Option<Effect>, ApplyError>;

impl ApplyJob {
    pub(crate) fn new(group: GroupId, rows: LentRows, entries: Vec<Entry>, last_index: u64) -> ApplyJob {
        ApplyJob { group, rows, results: Vec::with_capacity(entries.len()), entries, last_index }
    }

    /// Number of entries to apply.
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// Applies the entries. It stops after an entry whose state the node must read, and the node applies the rest.
    /// Returns the number of applied entries.
    pub fn run(&mut self) -> usize {
        for entry in &self.entries {
            let position = LogPosition { index: entry.index, term: entry.term };
            let result = keyspace::apply(self.rows.rows(), self.group, position, &entry.data);
            let stops = entry.index == self.last_index || needs_state(&result);
            self.results.push(result);
            if stops {
                types::mark!("lane_stopped_for_state");
                break;
            }
        }
        self.results.len()
    }

    pub(crate) fn into_parts(self) -> (GroupId, LentRows, Vec<Entry>, Vec<Applied>) {
        (self.group, self.rows, self.entries, self.results)
    }
}

/// Whether the node reads rows to handle this result, or must stop.
fn needs_state(result: &Applied) -> bool {
    match result {
        Ok(Some(Effect::Done { outcome, .. })) => {
            matches!(outcome, Outcome::Restored { .. } | Outcome::Stream { .. } | Outcome::StreamTxn { .. })
        }
        Ok(_) => false,
        Err(_) => true,
    }
}
