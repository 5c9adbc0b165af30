//! The wait of an idle request for jobs, which workers and Kafka's share consumers have in common.
//!
//! An idle request only reads the queues, so it causes no log entries. Of a node's idle requests for the same jobs, only
//! the request with the turn waits for records. A new job therefore wakes one request, and not all of them.

use crate::{
    JobState, Partition, QueueState,
    consume::{
        Streams,
        poll::{BUSY_WAIT_MS, IDLE_WAIT_MS, wait_for},
    },
};

/// First wait for the slot of a running job, in milliseconds. A result wakes no fetch, so the wait bounds the rate of an
/// ordered key. Each further wait doubles, so slow jobs cause few queries.
const SLOT_WAIT_MS: u64 = 5;

/// A request that may wait for jobs. Dropping a `Turn` passes it to the next idle request.
#[derive(Debug)]
pub struct Waiter<Turn> {
    turn: Option<Turn>,
    slot_wait_ms: u64,
}

impl<Turn> Default for Waiter<Turn> {
    fn default() -> Self {
        Waiter { turn: None, slot_wait_ms: SLOT_WAIT_MS }
    }
}

impl<Turn> Waiter<Turn> {
    /// Whether a take of at most `max` jobs would get any. If jobs would remain, the next request need not wait for that
    /// take, and gets the turn at once.
    pub fn finds_jobs(&mut self, queues: &[Vec<QueueState>], max: u64) -> bool {
        let ready: u64 = queues.iter().flatten().map(|queue| queue.ready).sum();
        if ready > max {
            self.turn = None;
        }
        ready > 0
    }

    /// Waits for the turn, or with the turn for [jobs](await_jobs). The caller must then read the queues again, since
    /// they are outdated after either wait. The future of `next_turn` must end with the request's wait.
    pub async fn wait<S: Streams, F: Future<Output = Turn>>(
        &mut self,
        streams: &S,
        names: &[String],
        queues: &[Vec<QueueState>],
        mut left_ms: u64,
        next_turn: impl FnOnce() -> F,
    ) -> Result<(), S::Error> {
        if self.turn.is_some() {
            if queues.iter().flatten().any(may_lack_slot) {
                left_ms = left_ms.min(self.slot_wait_ms);
                self.slot_wait_ms = self.slot_wait_ms.saturating_mul(2);
            }
            return await_jobs(streams, names, queues, left_ms).await;
        }
        self.turn = Some(next_turn().await);
        Ok(())
    }
}

/// Whether the end of a running job may let a waiting job start, in a queue that has no ready job.
fn may_lack_slot(queue: &QueueState) -> bool {
    let has_backlog = queue.counts[JobState::Waiting] > 0 || queue.bounds.stable > queue.next;
    has_backlog && queue.counts[JobState::Running] > 0
}

/// Waits for at most `left_ms`, until the queues of these streams may have a ready job.
pub async fn await_jobs<S: Streams>(
    streams: &S,
    names: &[String],
    queues: &[Vec<QueueState>],
    left_ms: u64,
) -> Result<(), S::Error> {
    // The end of a lease or of a backoff wakes no fetch, so a busy queue is read more often.
    let is_busy = queues.iter().flatten().any(|queue| queue.is_busy);
    let ends = names.iter().zip(queues).flat_map(|(name, queues)| {
        queues.iter().map(move |queue| (Partition::new(name, queue.partition), queue.bounds.stable))
    });
    let fetch = wait_for(ends, left_ms.min(if is_busy { BUSY_WAIT_MS } else { IDLE_WAIT_MS }));
    // The next query reports any refusal.
    streams.fetch(fetch).await.map(drop)
}
