//! The turns of requests with large values. Few connections have one at a time, so a stalled sender must lose it.

use std::time::Duration;

use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep_until},
};

/// A sender keeps its turn while it sends `STEP_BYTES` in this time.
const STEP_TIME: Duration = Duration::from_secs(2);
const STEP_BYTES: usize = 64 * 1024;

/// A connection's right to receive and store a large value.
#[derive(Debug)]
pub(super) struct UploadTurn {
    _permit: OwnedSemaphorePermit,
    /// Size of the incomplete request when the turn began, or was last extended.
    received_bytes: usize,
    ends: Instant,
}

impl UploadTurn {
    pub(super) fn new(permit: OwnedSemaphorePermit, received_bytes: usize) -> UploadTurn {
        UploadTurn { _permit: permit, received_bytes, ends: Instant::now() + STEP_TIME }
    }

    /// Extends the turn if the request has grown enough.
    pub(super) fn note(&mut self, received_bytes: usize) {
        if received_bytes >= self.received_bytes + STEP_BYTES {
            (self.received_bytes, self.ends) = (received_bytes, Instant::now() + STEP_TIME);
        }
    }

    /// Waits for the end of a turn, and releases it. The sender's next bytes ask for another one.
    pub(super) async fn expire(turn: &mut Option<UploadTurn>) {
        if let Some(ends) = turn.as_ref().map(|turn| turn.ends) {
            sleep_until(ends).await;
            *turn = None;
        }
    }
}
