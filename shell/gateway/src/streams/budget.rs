//! Limits on the memory that readers of streams use on one node.

use std::{panic::resume_unwind, sync::Arc};

use stream::{FetchResults, LocatedBlocks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::tasks::spawn_blocking;

/// Maximum number of bytes of fetched batches in flight. Further fetches wait in order.
const BYTES_MAX: u32 = 64 * 1024 * 1024;
/// Maximum number of jobs that unpack batches at once. Each may need [`stream::batch::UNPACKED_BYTES_MAX`].
const JOBS_MAX: usize = 4;
/// Maximum number of fetches that read the disk at once. Each has a thread and an open file.
const READS_MAX: usize = 32;

/// Bytes of the budget. Dropping it returns them.
pub type FetchReservation = OwnedSemaphorePermit;

/// The budget of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct FetchBudget {
    bytes: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

impl Default for FetchBudget {
    fn default() -> FetchBudget {
        FetchBudget {
            bytes: Semaphore::new(BYTES_MAX as usize).into(),
            jobs: Semaphore::new(JOBS_MAX).into(),
            reads: Semaphore::new(READS_MAX).into(),
        }
    }
}

impl FetchBudget {
    /// The largest size that a new fetch should request: an eighth of the free bytes, so that a few clients that do not
    /// read their responses cannot hold the whole budget.
    pub fn share_bytes(&self) -> u64 {
        self.bytes.available_permits() as u64 / 8
    }

    /// Waits until the batches fit into the budget, and reads them. The caller must hold no other reservation.
    pub async fn load(&self, located: LocatedBlocks) -> (FetchResults, FetchReservation) {
        self.load_with_spare(located, 0).await
    }

    /// Like [`FetchBudget::load`], and also reserves bytes for data that the caller derives from the batches.
    pub async fn load_with_spare(
        &self,
        located: LocatedBlocks,
        spare_bytes: u64,
    ) -> (FetchResults, FetchReservation) {
        let reserved =
            acquire(&self.bytes, (located.bytes() + spare_bytes).min(BYTES_MAX.into()) as u32).await;
        let reads_disk = located.reads_disk();
        let load = move || (located.load(), reserved);
        if reads_disk { limited(&self.reads, load).await } else { load() }
    }

    /// Runs a job that unpacks batches.
    pub async fn compute<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        limited(&self.jobs, job).await
    }
}

/// The job keeps its permit even if the caller no longer waits.
async fn limited<T: Send + 'static>(limit: &Arc<Semaphore>, job: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = acquire(limit, 1).await;
    off_runtime(move || (job(), permit).0).await
}

async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_many_owned(permits).await.expect("the budget is never closed")
}

/// Runs a job that blocks or computes for long on a thread outside the runtime's workers.
pub async fn off_runtime<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(job).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task next.
        Err(_) => std::future::pending().await,
    }
}
