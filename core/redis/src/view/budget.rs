//! Limits on the work of one program. A node handles nothing else while a program runs.
//!
//! Work is estimated from rows, items and bytes, so that the same program always meets the same limit.

use bytes::Bytes;
use storage::StoreError;
use types::Problem;

use super::View;
use crate::{Failure, Fallback, glob};

/// Most work of a program, in estimated microseconds. It is below the shortest election timeout.
const WORK_MAX: u64 = 250_000;
/// Most bytes of values and pages that a program reads.
const READ_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most bytes of channels and messages that a program publishes.
const PUBLISHED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Estimated time to handle one member of a collection.
const ITEM_NS: u64 = 125;
/// Estimated time to apply the change of one row: to the pending rows, and later to the store.
pub(super) const APPLY_NS: u64 = 12_000;
/// Estimated time to find a page, or a key with its record, in the store.
pub(super) const LOAD_NS: u64 = 4_000;

/// A reason to abandon a command. Unlike a [`Failure`], a script cannot catch it.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The store cannot be read.
    Store(StoreError),
    /// The command exceeds a limit.
    Refused(Problem),
    /// A script was stopped.
    Stopped(Failure),
}

impl Fault {
    /// The error for the client.
    pub(crate) fn failure(&self) -> Failure {
        match self {
            Fault::Store(error) => Failure::new(format!("ERR quorate: {error}")),
            Fault::Refused(problem) => problem.into(),
            Fault::Stopped(failure) => failure.clone(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Budget {
    work_ns: u64,
    read_bytes: u64,
    published_bytes: usize,
    /// An upper bound of the size of the changes, with the values that they move to the history.
    pub written_bytes: usize,
    fault: Option<Fault>,
}

/// The error for commands that exceed a limit.
pub(crate) fn too_large(message: String) -> Problem {
    let next_step = "use fewer or smaller keys and members in one command, transaction or script";
    Fallback::BeyondLimit.refusal(message, next_step)
}

impl View<'_> {
    /// The work so far, in estimated microseconds.
    pub(crate) fn work(&self) -> u64 {
        self.budget.work_ns / 1_000
    }

    /// An upper bound of the size of the changes so far.
    pub(crate) fn written_bytes(&self) -> usize {
        self.budget.written_bytes
    }

    /// Counts work in microseconds.
    pub(crate) fn charge(&mut self, work: u64) -> Result<(), Failure> {
        self.spend(work.saturating_mul(1_000));
        self.check()
    }

    /// Counts the work for this number of members.
    pub(crate) fn charge_items(&mut self, count: u64) -> Result<(), Failure> {
        self.spend(count.saturating_mul(ITEM_NS));
        self.check()
    }

    /// Counts the work of copying or comparing bytes.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.spend(bytes as u64);
        self.check()
    }

    /// Whether a name matches a pattern. The worst case counts as work.
    pub(crate) fn matches(&mut self, pattern: &[u8], name: &[u8]) -> Result<bool, Failure> {
        let retried =
            pattern.iter().position(|byte| *byte == b'*').map_or(0, |star| pattern.len() - star - 1);
        self.charge_bytes(retried.saturating_mul(name.len()).saturating_add(pattern.len()))?;
        Ok(glob::matches(pattern, name))
    }

    /// Adds a message to publish after the commit.
    pub(crate) fn publish(&mut self, channel: &Bytes, message: &Bytes) -> Result<(), Failure> {
        self.budget.published_bytes += channel.len() + message.len();
        if self.budget.published_bytes > PUBLISHED_BYTES_MAX {
            self.refuse(too_large(format!(
                "the messages have more than {PUBLISHED_BYTES_MAX} bytes together"
            )));
        }
        self.published.push((channel.clone(), message.clone()));
        self.charge(1)
    }

    /// Counts work in nanoseconds. The next check fails if the work exceeds the limit.
    pub(crate) fn spend(&mut self, work_ns: u64) {
        self.budget.work_ns = self.budget.work_ns.saturating_add(work_ns);
        // Commands on a snapshot run outside the node's event loop.
        if self.work() > WORK_MAX && self.context.is_some() && self.budget.fault.is_none() {
            let limit_ms = WORK_MAX / 1_000;
            self.refuse(too_large(format!("the work exceeds the limit of an estimated {limit_ms} ms")));
        }
    }

    pub(super) fn count_read(&mut self, bytes: usize) -> Result<(), Failure> {
        self.budget.read_bytes += bytes as u64;
        if self.budget.read_bytes > READ_BYTES_MAX {
            self.refuse(too_large(format!("the values have more than {READ_BYTES_MAX} bytes together")));
        }
        self.charge_bytes(bytes)
    }

    /// Records a fault unless there is an earlier one, and returns the error of the first.
    pub(crate) fn fail(&mut self, fault: Fault) -> Failure {
        self.budget.fault.get_or_insert(fault).failure()
    }

    /// Records that a limit is exceeded.
    pub(crate) fn refuse(&mut self, problem: Problem) -> Failure {
        self.fail(Fault::Refused(problem))
    }

    /// Records the error of a read as a fault.
    pub(super) fn stored<T>(&mut self, read: Result<T, StoreError>) -> Result<T, Failure> {
        read.map_err(|error| self.fail(Fault::Store(error)))
    }

    /// Fails after a fault.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.budget.fault.as_ref().map_or(Ok(()), |fault| Err(fault.failure()))
    }

    /// Removes the fault, and returns it as an error.
    pub(crate) fn take_fault(&mut self) -> Result<(), Fault> {
        self.budget.fault.take().map_or(Ok(()), Err)
    }
}
