//! Access to the node from several threads: one thread runs a round, or several answer reads between rounds.

use std::sync::{
    RwLock, RwLockWriteGuard, TryLockError,
    atomic::{AtomicUsize, Ordering},
};

use node::{ReadProof, Reply, Request};

use super::{node_thread::or_stop, rounds::Rounds};

/// The node's rounds behind a lock.
pub(crate) struct Shared {
    /// `None` before the node has caught up with its log, and after it has stopped.
    rounds: RwLock<Option<Rounds>>,
    /// Number of further threads that may read now.
    readers_left: AtomicUsize,
    allows_reads: bool,
}

/// A round is running, or too many threads are reading.
pub(super) struct Busy;

/// Exclusive access to the rounds.
pub(super) type RoundsGuard<'a> = RwLockWriteGuard<'a, Option<Rounds>>;

impl Shared {
    /// Creates the lock. A read may wait for the disk, so one of the runtime's `workers` is always left for the
    /// sockets.
    pub(crate) fn new(workers: usize) -> Shared {
        let readers = workers.saturating_sub(1);
        Shared {
            rounds: RwLock::new(None),
            readers_left: AtomicUsize::new(readers),
            allows_reads: readers > 0,
        }
    }

    /// Answers a read on the calling thread, if the node can do so and runs no round: see [`node::Node::read`].
    pub(super) fn read(&self, request: &Request, proof: Option<&ReadProof>) -> Result<Option<Reply>, Busy> {
        let rounds = self.rounds.try_read().map_err(|_| Busy)?;
        let Some(rounds) = rounds.as_ref() else { return Ok(None) };
        self.readers_left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
            .map_err(|_| Busy)?;
        let reply = or_stop(|| rounds.read(request, proof));
        self.readers_left.fetch_add(1, Ordering::Relaxed);
        Ok(reply)
    }

    /// Whether any thread may read between rounds.
    pub(super) fn allows_reads(&self) -> bool {
        self.allows_reads
    }

    /// Locks the rounds, unless another thread uses them.
    pub(super) fn try_lock(&self) -> Option<RoundsGuard<'_>> {
        match self.rounds.try_write() {
            Err(TryLockError::WouldBlock) => None,
            locked => Some(locked.expect(NOT_POISONED)),
        }
    }

    /// Waits for other threads, and locks the rounds.
    pub(super) fn lock(&self) -> RoundsGuard<'_> {
        self.rounds.write().expect(NOT_POISONED)
    }
}

const NOT_POISONED: &str = "a panic in a round ends the process";

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}
