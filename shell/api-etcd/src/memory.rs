//! Memory limit for responses, which cannot be sent before they are complete.
//!
//! A response reserves memory as it grows. If too little is free, the response drops its data and its reservation,
//! waits for a larger reservation, and is read again. A waiting response holds nothing, so two responses never wait
//! for each other. Released memory goes to the waiting responses that it suffices for, the oldest first. A strict queue
//! would let one large response block all small responses.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tonic::Status;

/// Memory of all responses in progress, from the read of their first key until they are sent.
pub(crate) const ANSWERS_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Memory that a key needs besides its bytes and its value's.
const KEY_OVERHEAD_BYTES: usize = 160;
/// Copies of a response in memory: the keys, and the message, whose buffer may be twice as long as needed.
const COPIES: usize = 3;

/// Memory for responses. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct ResponseMemory(Arc<Mutex<Pool>>);

#[derive(Debug)]
struct Pool {
    free_bytes: usize,
    /// The waiting responses, oldest first. Each needs more bytes than are free.
    waiting: Vec<(usize, oneshot::Sender<Share>)>,
}

/// Bytes that are taken from the pool, and return to it on drop.
#[derive(Debug)]
struct Share {
    of: ResponseMemory,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.of.release(self.bytes);
    }
}

impl ResponseMemory {
    /// A limit of which nothing is used.
    pub fn new() -> ResponseMemory {
        ResponseMemory(Arc::new(Mutex::new(Pool { free_bytes: ANSWERS_BYTES_MAX, waiting: Vec::new() })))
    }

    /// A reservation for an empty response, which may wait for `time_limit` in total.
    pub fn open(&self, time_limit: Duration) -> MemoryReservation {
        MemoryReservation { held: Share { of: self.clone(), bytes: 0 }, wait_left: time_limit }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn release(&self, bytes: usize) {
        let mut pool = self.pool();
        let Pool { free_bytes, waiting } = &mut *pool;
        *free_bytes += bytes;
        waiting.retain(|(_, waiter)| !waiter.is_closed());
        let served: Vec<_> = waiting.extract_if(.., |(bytes, _)| take(free_bytes, *bytes)).collect();
        // A share whose response has just given up returns to the pool, which needs the lock.
        drop(pool);
        for (bytes, waiter) in served {
            drop(waiter.send(Share { of: self.clone(), bytes }));
        }
    }
}

/// Subtracts `bytes` if that many are free.
fn take(free_bytes: &mut usize, bytes: usize) -> bool {
    let fits = bytes <= *free_bytes;
    if fits {
        *free_bytes -= bytes;
    }
    fits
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
    held: Share,
    wait_left: Duration,
}

impl MemoryReservation {
    /// Extends the reservation to a response of `keys` keys with `bytes` bytes, if enough memory is free.
    pub fn fit(&mut self, keys: usize, bytes: usize) -> Result<(), ReadError> {
        let bytes = keys.saturating_mul(KEY_OVERHEAD_BYTES).saturating_add(bytes.saturating_mul(COPIES));
        let more = bytes.saturating_sub(self.held.bytes);
        if !take(&mut self.held.of.pool().free_bytes, more) {
            return Err(ReadError::NoMemory(bytes));
        }
        self.held.bytes += more;
        Ok(())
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
        let exhausted = |reason: &str| {
            Status::resource_exhausted(format!(
                "quorate: the response needs at least {bytes} bytes of memory, {reason} the node's limit of \
                 {ANSWERS_BYTES_MAX}; request fewer keys, or read a range with a limit or with RangeStream"
            ))
        };
        let spare = ANSWERS_BYTES_MAX.checked_sub(bytes).ok_or_else(|| exhausted("which exceeds"))?;
        // The response may grow further. Doubling keeps the cost of all attempts proportional to its size.
        let ((waiter, share), began) = (oneshot::channel(), Instant::now());
        self.held.of.pool().waiting.push((bytes + bytes.min(spare / 2), waiter));
        self.held.of.release(mem::take(&mut self.held.bytes));
        let share = timeout(self.wait_left, share).await.ok().and_then(Result::ok);
        self.held = share.ok_or_else(|| exhausted("and until its deadline other responses filled"))?;
        self.wait_left = self.wait_left.saturating_sub(began.elapsed());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const PAUSE: Duration = Duration::from_millis(1);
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
    async fn released_memory_goes_to_the_oldest_response_that_still_waits() {
        let memory = ResponseMemory::new();
        let [mut holder, mut waiters @ ..] = [Duration::MAX; 4].map(|limit| memory.open(limit));
        holder.fit(1, THIRD).unwrap();
        let [gone, oldest, mut newest] = waiters.each_mut().map(|room| {
            let mut waiting = Box::pin(room.prepare_retry(ReadError::NoMemory(ANSWERS_BYTES_MAX)));
            assert!(waiting.as_mut().now_or_never().is_none());
            waiting
        });
        drop((gone, holder));
        assert!(newest.as_mut().now_or_never().is_none());
        // The oldest response gives up after it was served.
        drop(oldest);
        newest.now_or_never().unwrap().unwrap();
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
