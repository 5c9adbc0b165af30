//! Limit on the bytes of requests that are forwarded to the leader and not answered yet.
//!
//! The queue to a peer drops messages that do not fit, and their clients would wait in vain until their deadlines.
//! So large requests wait here, in order, until earlier ones are answered. Small requests have a reserved share,
//! and do not wait behind large ones.

use std::time::Duration;

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};
use types::{ErrorCode, Problem};

use super::RETRY_AFTER_MS;

/// Bytes in flight at most. This is well below [`crate::peer::QUEUE_BYTES_MAX`], and all nodes of a small cluster
/// together stay below the default limit of a group, [`types::Limits::unapplied_bytes_max`].
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Part of [`BYTES_MAX`] that is reserved for small requests.
const SMALL_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Largest request that counts as small.
const SMALL_BYTES: usize = 64 * 1024;

/// Memory for requests in flight, granted in the order in which they wait.
#[derive(Debug)]
pub(crate) struct ForwardingBudget {
    all: Semaphore,
    small: Semaphore,
}

impl ForwardingBudget {
    /// A limit without requests in flight.
    pub(crate) fn new() -> ForwardingBudget {
        ForwardingBudget {
            all: Semaphore::new(BYTES_MAX - SMALL_BYTES_MAX),
            small: Semaphore::new(SMALL_BYTES_MAX),
        }
    }

    /// Waits until `bytes`, the maximum size of the request or its response, are free, for at most half of the time
    /// limit.
    pub(crate) async fn enter(
        &self,
        bytes: usize,
        time_limit: Duration,
    ) -> Result<SemaphorePermit<'_>, Problem> {
        if bytes <= SMALL_BYTES
            && let Ok(room) = self.small.try_acquire_many(bytes as u32)
        {
            return Ok(room);
        }
        // Boxed, so that the future of a request that does not wait stays small.
        Box::pin(self.wait(bytes, time_limit)).await
    }

    async fn wait(&self, bytes: usize, time_limit: Duration) -> Result<SemaphorePermit<'_>, Problem> {
        let permits = bytes.min(BYTES_MAX - SMALL_BYTES_MAX) as u32;
        let enter = async {
            tokio::select! {
                biased;
                room = self.small.acquire_many(permits), if bytes <= SMALL_BYTES => room,
                room = self.all.acquire_many(permits) => room,
            }
        };
        match timeout(time_limit / 2, enter).await {
            Ok(Ok(room)) => Ok(room),
            Ok(Err(_)) | Err(_) => Err(Problem {
                retry_after_ms: Some(RETRY_AFTER_MS),
                ..Problem::not_applied(
                    ErrorCode::Overloaded,
                    "too many large requests are in progress on this node",
                    "wait a moment, then send it again; send less at once if it persists",
                )
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_over_the_limit_waits_and_is_refused_before_the_deadline() {
        let flight = ForwardingBudget::new();
        let limit = Duration::from_millis(20);
        let all = flight.enter(usize::MAX, limit).await.unwrap();
        let refused = flight.enter(SMALL_BYTES + 1, limit).await.unwrap_err();
        assert_eq!((refused.code, refused.retry_after_ms), (ErrorCode::Overloaded, Some(RETRY_AFTER_MS)));
        let small = flight.enter(SMALL_BYTES, limit).await.expect("small ones do not wait behind large ones");
        let long = Duration::from_secs(60);
        let (entered, ()) = tokio::join!(flight.enter(SMALL_BYTES + 1, long), async { drop(all) });
        drop(entered.expect("there is room again"));
        drop(small);
    }
}
