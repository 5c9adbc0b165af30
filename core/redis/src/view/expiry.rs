//! The expiry of keys. The clock of deadlines decides, and the wall clock only translates absolute times.

use keyspace::{
    lease::{self, LeaseRecord},
    program::Deadline,
};
use types::LeaseId;

use super::View;
use crate::{Failure, Fallback};

/// Largest difference between a key's wall-clock expiry and its real end at which clients get the former.
const AGREES_WITHIN_MS: u64 = 1_000;
/// Added to each deadline. The clock's reading is rounded down, and a key must not expire early.
const ROUNDING_MS: u64 = 1;

/// Expiry of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The key does not expire.
    Never,
    /// The key has this lease. The number is the lease's remaining time in milliseconds, if it was read.
    Bound(LeaseId, Option<u64>),
    /// The key expires after this number of milliseconds. It gets a deadline, or else a new lease.
    In(u64),
    /// The key has this deadline.
    At(Deadline),
}

impl View<'_> {
    /// The reading of the clock of deadlines. A snapshot has no deadlines to compare with it.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.context.map_or(0, |context| context.clock_ms)
    }

    /// Remaining milliseconds; `None` without expiry. With `by_wall_clock`, the result leads to the requested
    /// absolute time, unless the wall clock has jumped since.
    pub(crate) fn left_ms(&mut self, expiry: Expiry, by_wall_clock: bool) -> Result<Option<i64>, Failure> {
        let left_ms = match (expiry, self.context) {
            (Expiry::Never, _) => return Ok(None),
            (Expiry::In(left_ms) | Expiry::Bound(_, Some(left_ms)), _) => left_ms,
            (Expiry::Bound(id, None), Some(context)) => {
                let lease = self.stored(lease::record(context.rows, context.group, id))?;
                if lease.as_ref().is_some_and(LeaseRecord::is_guest) {
                    // The sender asks the lease's home, and then runs the command on a snapshot.
                    return Err(self.refuse(Fallback::BeyondLimit.refusal(
                        "another shard measures the time of this key's lease",
                        "send the command alone, outside a script",
                    )));
                }
                // A lease without a timer was granted by an entry that is not applied yet.
                let remaining_ms = (context.lease_left_ms)(id);
                lease
                    .map_or(0, |lease| reported_ms(&lease, remaining_ms.unwrap_or(lease.ttl_ms), self.now_ms))
            }
            (Expiry::At(deadline), Some(context)) => {
                let left_ms = deadline.clock_ms.saturating_sub(context.clock_ms + ROUNDING_MS);
                let requested_ms = deadline.wall_ms.saturating_sub(self.now_ms);
                let agrees = requested_ms.abs_diff(left_ms) <= AGREES_WITHIN_MS;
                if by_wall_clock && agrees { requested_ms } else { left_ms }
            }
            (_, None) => 0,
        };
        Ok(Some(i64::try_from(left_ms).unwrap_or(i64::MAX)))
    }

    /// The deadline to store for an expiry.
    pub(crate) fn deadline(&self, expiry: Expiry) -> Option<Deadline> {
        match expiry {
            Expiry::Never | Expiry::Bound(..) => None,
            Expiry::At(deadline) => Some(deadline),
            Expiry::In(left_ms) => Some(Deadline {
                clock_ms: (self.context?.clock_ms + ROUNDING_MS).saturating_add(left_ms),
                wall_ms: self.now_ms.saturating_add(left_ms),
            }),
        }
    }
}

/// The remaining time of a leased key for clients, given the leader's measurement.
///
/// The requested wall-clock expiry is preferred, so that `EXPIRETIME` returns exactly what `EXPIREAT` set. It is wrong
/// after a jump of the wall clock, a restore, or a stop of all nodes. A lease without a recorded end restarts with each
/// leader, so its measurement cannot show that.
pub fn reported_ms(lease: &LeaseRecord, remaining_ms: u64, now_ms: u64) -> u64 {
    let requested_ms = lease.until_ms.and_then(|until_ms| until_ms.checked_sub(now_ms));
    let agrees = |left_ms: u64| lease.ends_ms.is_none() || left_ms.abs_diff(remaining_ms) <= AGREES_WITHIN_MS;
    requested_ms.filter(|left_ms| *left_ms > 0 && agrees(*left_ms)).unwrap_or(remaining_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requested_expiry_is_reported_only_near_the_real_end() {
        let lease = LeaseRecord {
            ttl_ms: 60_000,
            keys: 1,
            granted: 1,
            until_ms: Some(90_000),
            ends_ms: Some(1),
            owner: None,
        };
        assert_eq!(reported_ms(&lease, 40_020, 50_000), 40_000);
        for wrong_now_ms in [0, 80_000, 90_000, 200_000] {
            assert_eq!(reported_ms(&lease, 40_020, wrong_now_ms), 40_020);
        }
        assert_eq!(reported_ms(&LeaseRecord { ends_ms: None, ..lease }, 60_000, 50_000), 40_000);
    }
}
