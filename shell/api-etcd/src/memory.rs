//! Memory limit for responses, which cannot be sent before they are complete.
//!
//! A response reserves memory as it grows. If too little is free, the response drops its data and its reservation,
//! waits for a larger reservation, and is read again. A waiting response holds nothing, so two responses never wait
//! for each other.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};
use tonic::Status;

/// Memory of all responses in progress, from the read of their first key until they are sent.
pub(crate) const ANSWERS_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Memory that a key needs besides its bytes and its value's.
const KEY_OVERHEAD_BYTES: usize = 160;
/// Copies of a response in memory: the keys, and the message, whose buffer may be twice as long as needed.
const COPIES: usize = 3;
/// Interval at which a waiting response looks for free memory. It does not enter the semaphore's queue, where one
/// large response would block all small responses.
const PAUSE: Duration = Duration::from_millis(25);

/// Memory for responses. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct ResponseMemory(Arc<Semaphore>);

impl ResponseMemory {
    /// A limit of which nothing is used.
    pub fn new() -> ResponseMemory {
        ResponseMemory(Arc::new(Semaphore::new(ANSWERS_BYTES_MAX)))
    }

    /// A reservation for an empty response, which may wait for `time_limit` in total.
    pub fn open(&self, time_limit: Duration) -> MemoryReservation {
        MemoryReservation { of: self.0.clone(), held: None, wait_left: time_limit }
    }
}

/// The end of an attempt to read a response.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The response needs at least this many bytes, which are not free.
    NoMemory(usize),
    Failed(Status),
}

impl From<Status> for ReadError {
    fn from(status: Status) -> ReadError {
        ReadError::Failed(status)
    }
}

/// Memory that a response has reserved. It is released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    of: Arc<Semaphore>,
    held: Option<OwnedSemaphorePermit>,
    wait_left: Duration,
}

impl MemoryReservation {
    /// Extends the reservation to a response of `keys` keys with `bytes` bytes, if enough memory is free.
    pub fn fit(&mut self, keys: usize, bytes: usize) -> Result<(), ReadError> {
        let bytes = keys.saturating_mul(KEY_OVERHEAD_BYTES).saturating_add(bytes.saturating_mul(COPIES));
        self.extend_to(bytes).ok_or(ReadError::NoMemory(bytes))
    }

    /// Waits for the memory that an attempt has lacked. The caller has dropped the attempt's data.
    ///
    /// # Errors
    /// If the attempt failed for another reason, if the response can never fit, or at the time limit.
    pub async fn prepare_retry(&mut self, error: ReadError) -> Result<(), Status> {
        let bytes = match error {
            ReadError::NoMemory(bytes) => bytes,
            ReadError::Failed(status) => return Err(status),
        };
        self.held = None;
        let exhausted = |reason: &str| {
            Status::resource_exhausted(format!(
                "quorate: the response needs at least {bytes} bytes of memory, {reason} the node's limit of \
                 {ANSWERS_BYTES_MAX}; request fewer keys, or read a range with a limit or with RangeStream"
            ))
        };
        let spare = ANSWERS_BYTES_MAX.checked_sub(bytes).ok_or_else(|| exhausted("which exceeds"))?;
        // The response may grow further. Doubling keeps the cost of all attempts proportional to its size.
        while self.extend_to(bytes + bytes.min(spare / 2)).is_none() {
            let left = self.wait_left.checked_sub(PAUSE);
            self.wait_left =
                left.ok_or_else(|| exhausted("and until its deadline other responses filled"))?;
            sleep(PAUSE).await;
        }
        Ok(())
    }

    fn extend_to(&mut self, bytes: usize) -> Option<()> {
        let more = bytes.saturating_sub(self.held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits));
        if more > 0 {
            let permit = self.of.clone().try_acquire_many_owned(more.try_into().ok()?).ok()?;
            match &mut self.held {
                Some(held) => held.merge(permit),
                None => self.held = Some(permit),
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const THIRD: usize = ANSWERS_BYTES_MAX / COPIES / 3;

    #[tokio::test]
    async fn a_waiting_response_blocks_no_other_and_continues_when_memory_is_free() {
        let memory = ResponseMemory::new();
        let [mut first, mut second, mut small] = [Duration::MAX; 3].map(|limit| memory.open(limit));
        first.fit(1, THIRD).unwrap();
        second.fit(1, THIRD).unwrap();
        let lack = second.fit(1, 2 * THIRD).unwrap_err();
        let mut waiting = Box::pin(second.prepare_retry(lack));
        assert!(waiting.as_mut().now_or_never().is_none());
        first.fit(1, 2 * THIRD).unwrap();
        small.fit(1, 1).unwrap();
        drop(first);
        waiting.await.unwrap();
        assert!(small.fit(1, THIRD).is_err());
        second.fit(1, 2 * THIRD).unwrap();
    }

    #[tokio::test]
    async fn a_response_is_refused_at_its_deadline_or_if_it_can_never_fit() {
        let memory = ResponseMemory::new();
        let mut other = memory.open(PAUSE);
        other.fit(1, 2 * THIRD).unwrap();
        for (bytes, time_limit, words) in
            [(2 * THIRD, PAUSE, "deadline"), (usize::MAX, Duration::MAX, "exceeds")]
        {
            let mut room = memory.open(time_limit);
            let lack = room.fit(1, bytes).unwrap_err();
            let refused = room.prepare_retry(lack).await.unwrap_err();
            assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
            assert!(
                refused.message().contains(words) && refused.message().contains("RangeStream"),
                "{refused}"
            );
        }
    }
}
