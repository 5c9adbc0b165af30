//! Limits on the work of one program.
//!
//! Work is estimated from rows, items and bytes, so that the same program always meets the same limit.

use bytes::Bytes;
use keyspace::program::Change;
use storage::StoreError;
use types::{Problem, limits::PROGRAM_BYTES_MAX};

use super::View;
use crate::{Failure, Fallback, Publication, glob};

/// Most work of one command other than a script, in estimated microseconds. It bounds the command's memory.
const COMMAND_WORK_MAX: u64 = 1_000_000;
/// Most memory for the keys and pages of a program, in bytes, and the work between two checks of it.
const VIEW_BYTES_MAX: usize = 512 * 1024 * 1024;
const VIEW_CHECK_EVERY_NS: u64 = 100_000_000;
/// Memory for a key or page besides its bytes.
const SLOT_BYTES: usize = 400;
/// Most bytes of values and pages that a program reads.
const READ_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most bytes of channels and messages that a program publishes: a request's worth, on each of two channels. A
/// forwarded result has room for these bytes and for a reply of a request's size.
const PUBLISHED_BYTES_MAX: usize = 2 * PROGRAM_BYTES_MAX;
/// Size that a shorter message counts with.
const MESSAGE_BYTES_MIN: usize = 16;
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
    /// The program needs more time than its trial has.
    TrialEnded,
    /// The sender must first make room for a value of this size.
    Deferred(u64),
}

impl Fault {
    /// The error for the client.
    pub(crate) fn failure(&self) -> Failure {
        match self {
            Fault::Store(error) => Failure::new(format!("ERR quorate: {error}")),
            Fault::Refused(problem) => problem.into(),
            Fault::Stopped(failure) => failure.clone(),
            Fault::TrialEnded | Fault::Deferred(_) => {
                Failure::known("ERR quorate: the command needs more time")
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Budget {
    work_ns: u64,
    /// The work before the running command, in microseconds.
    pub command_began: Option<u64>,
    /// The work at the last check of the memory.
    checked_ns: u64,
    read_bytes: u64,
    /// Size of the copies that the running command has joined from parts.
    pub joined_bytes: u64,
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

    /// The work without that of applying these pages, which the node counts for every change of an entry.
    pub(crate) fn work_before(&self, changes: &[Change]) -> u64 {
        let pages = changes.iter().filter(|change| matches!(change, Change::SplicePage { .. })).count();
        self.budget.work_ns.saturating_sub(pages as u64 * APPLY_NS) / 1_000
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
    pub(crate) fn publish(&mut self, published: Publication) -> Result<(), Failure> {
        published.check_size().map_err(|problem| self.refuse(problem))?;
        let Publication { channel, message, .. } = &published;
        self.budget.published_bytes += (channel.len() + message.len()).max(MESSAGE_BYTES_MIN);
        if self.budget.published_bytes > PUBLISHED_BYTES_MAX {
            self.refuse(too_large(format!(
                "the messages have more than {PUBLISHED_BYTES_MAX} bytes together"
            )));
        }
        self.published.push(published);
        self.charge(1)
    }

    /// Counts work in nanoseconds. The next check fails if the work exceeds the limit.
    pub(crate) fn spend(&mut self, work_ns: u64) {
        self.budget.work_ns = self.budget.work_ns.saturating_add(work_ns);
        // Commands on a snapshot run outside the node's event loop.
        let Some(context) = self.context.as_ref().filter(|_| self.budget.fault.is_none()) else { return };
        let (work, program_max) = (self.work(), context.limits.work_us);
        let exceeds = |limit_us: u64, of: &str| {
            too_large(format!("the work exceeds the limit of an estimated {} ms for {of}", limit_us / 1_000))
        };
        if self.budget.command_began.is_some_and(|began| work - began > COMMAND_WORK_MAX) {
            self.refuse(exceeds(COMMAND_WORK_MAX, "one command"));
        } else if work > program_max {
            self.fail_unless_trial(Fault::Refused(exceeds(program_max, "commands that run together")));
        } else if self.budget.work_ns - self.budget.checked_ns > VIEW_CHECK_EVERY_NS {
            self.check_memory();
        }
    }

    #[cold]
    fn check_memory(&mut self) {
        self.budget.checked_ns = self.budget.work_ns;
        let keys = self.keys.iter().map(|(key, slot)| key.len() + slot.new_bytes());
        let pages = self.pages.values().map(|slot| slot.now.as_ref().map_or(0, Bytes::len));
        if keys.chain(pages).map(|bytes| SLOT_BYTES + bytes).sum::<usize>() > VIEW_BYTES_MAX {
            self.refuse(too_large(format!(
                "the keys and pages need more than {VIEW_BYTES_MAX} bytes of memory"
            )));
        }
    }

    pub(super) fn count_read(&mut self, bytes: usize) -> Result<(), Failure> {
        self.budget.read_bytes += bytes as u64;
        self.limit_reads(self.budget.read_bytes);
        self.charge_bytes(bytes)
    }

    /// Counts a copy of loaded bytes. A command can name one string many times.
    pub(crate) fn count_joined(&mut self, bytes: usize) -> Result<(), Failure> {
        self.budget.joined_bytes += bytes as u64;
        self.limit_reads(self.budget.joined_bytes);
        self.charge_bytes(bytes / 4)
    }

    fn limit_reads(&mut self, bytes: u64) {
        if bytes > READ_BYTES_MAX {
            self.refuse(too_large(format!("the values have more than {READ_BYTES_MAX} bytes together")));
        }
    }

    /// Turns this refusal into an ordinary error of its command, if it is the fault.
    pub(crate) fn pardon(&mut self, problem: &Problem) {
        self.budget.fault.take_if(|fault| matches!(fault, Fault::Refused(own) if own == problem));
    }

    /// Records a fault unless there is an earlier one, and returns the error of the first.
    pub(crate) fn fail(&mut self, fault: Fault) -> Failure {
        self.budget.fault.get_or_insert(fault).failure()
    }

    /// Records a fault that more time may avoid.
    pub(crate) fn fail_unless_trial(&mut self, fault: Fault) -> Failure {
        let is_trial = self.context.is_some_and(|context| context.limits.is_trial);
        self.fail(if is_trial { Fault::TrialEnded } else { fault })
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
