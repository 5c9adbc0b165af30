//! Work that is too long for the runtime's threads, which also carry the peers' heartbeats.

use std::sync::Arc;

use gateway::streams::off_runtime;
use tokio::sync::Semaphore;

/// A limited number of threads. Further work waits for its turn.
pub(super) struct Workers(Arc<Semaphore>);

impl Workers {
    pub(super) fn new(threads: usize) -> Workers {
        Workers(Arc::new(Semaphore::new(threads)))
    }

    pub(super) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.0.clone().acquire_owned().await;
        off_runtime(move || (work(), turn).0).await
    }
}
