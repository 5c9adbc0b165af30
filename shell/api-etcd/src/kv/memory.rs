//! Memory limit for responses to ranges, shared by all calls of a node. A response is one message, and cannot be
//! sent before it is complete.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// Memory of all responses in progress, from the read of their first key until they are sent.
const ANSWERS_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Memory that a key needs besides its bytes and its value's.
const KEY_OVERHEAD_BYTES: usize = 160;
/// Copies of a response in memory: the keys, and the message, whose buffer may be twice as long as needed.
const COPIES: usize = 3;
/// Unit in which memory is counted.
const UNIT_BYTES: usize = 1024;

/// Memory for responses. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct ResponseMemory(Arc<Semaphore>);

impl ResponseMemory {
    /// A limit of which nothing is used.
    pub fn new() -> ResponseMemory {
        ResponseMemory(Arc::new(Semaphore::new(ANSWERS_BYTES_MAX / UNIT_BYTES)))
    }

    /// A reservation for an empty response.
    pub fn open(&self) -> MemoryReservation {
        MemoryReservation { of: self.0.clone(), units: 0, held: None }
    }
}

/// Memory that a response has reserved. It is released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    of: Arc<Semaphore>,
    units: usize,
    held: Option<OwnedSemaphorePermit>,
}

impl MemoryReservation {
    /// Extends the reservation to a response of `keys` keys with `bytes` bytes.
    ///
    /// # Errors
    /// If too little memory is free. It does not wait, since two responses could wait for each other.
    pub fn fit(&mut self, keys: usize, bytes: usize) -> Result<(), Status> {
        let bytes = keys.saturating_mul(KEY_OVERHEAD_BYTES).saturating_add(bytes.saturating_mul(COPIES));
        let units = bytes.div_ceil(UNIT_BYTES);
        let Some(more) = units.checked_sub(self.units).filter(|more| *more > 0) else { return Ok(()) };
        let full = || {
            Status::resource_exhausted(format!(
                "quorate: other range responses of this node leave no memory for {bytes} bytes (the limit for all \
                 together is {ANSWERS_BYTES_MAX}); set a limit and read the range in parts, or use RangeStream"
            ))
        };
        let permit =
            u32::try_from(more).ok().and_then(|more| self.of.clone().try_acquire_many_owned(more).ok());
        let permit = permit.ok_or_else(full)?;
        self.units = units;
        match &mut self.held {
            Some(held) => held.merge(permit),
            None => self.held = Some(permit),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_that_does_not_fit_is_refused_until_others_are_sent() {
        let rooms = ResponseMemory::new();
        let (mut first, mut second) = (rooms.open(), rooms.open());
        first.fit(1, ANSWERS_BYTES_MAX / COPIES / 2).unwrap();
        first.fit(1, 1).expect("it has that");
        second.fit(1, ANSWERS_BYTES_MAX / COPIES / 4).unwrap();
        let refused = second.fit(1, ANSWERS_BYTES_MAX / COPIES / 2).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert!(refused.message().contains("RangeStream") && refused.message().contains("limit"));
        drop(first);
        second.fit(1, ANSWERS_BYTES_MAX / COPIES / 2).unwrap();
        assert!(second.fit(1, usize::MAX).is_err());
    }
}
