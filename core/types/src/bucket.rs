//! A token bucket: limits a burst and the average rate. Time is an argument.

/// A token bucket. Invariant: the balance never exceeds `burst`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    per_s: u64,
    burst: u64,
    /// Balance in thousandths, so that no part of a millisecond is lost. It is negative after [`Bucket::charge`]
    /// took too much.
    balance: i128,
    at_ms: u64,
}

impl Bucket {
    /// A full bucket: `burst` tokens can be taken at once, then `per_s` each second. A rate of 0 never refills it.
    pub fn new(per_s: u64, burst: u64) -> Bucket {
        Bucket { per_s, burst, balance: thousandths(burst), at_ms: 0 }
    }

    /// Takes this many tokens, or none.
    ///
    /// # Errors
    /// If there are too few tokens: the time to wait, in milliseconds (`u64::MAX`: forever).
    pub fn take(&mut self, now_ms: u64, amount: u64) -> Result<(), u64> {
        self.refill(now_ms);
        let missing = thousandths(amount) - self.balance;
        if missing > 0 {
            let never = self.per_s == 0 || amount > self.burst;
            let wait_ms = if never { u128::MAX } else { missing.unsigned_abs().div_ceil(self.per_s.into()) };
            return Err(u64::try_from(wait_ms).unwrap_or(u64::MAX));
        }
        self.balance -= thousandths(amount);
        Ok(())
    }

    /// Takes tokens for something already used, even if there are too few. Later takers wait until the balance has
    /// recovered.
    pub fn charge(&mut self, amount: u64) {
        self.balance -= thousandths(amount);
    }

    fn refill(&mut self, now_ms: u64) {
        let passed_ms = now_ms.saturating_sub(self.at_ms);
        self.at_ms = self.at_ms.max(now_ms);
        let refilled = self.balance + i128::from(passed_ms) * i128::from(self.per_s);
        self.balance = refilled.min(thousandths(self.burst));
    }
}

fn thousandths(amount: u64) -> i128 {
    i128::from(amount) * 1_000
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_caller_that_waits_the_returned_time_is_served() {
        let mut bucket = Bucket::new(10, 2);
        assert_eq!([bucket.take(0, 1), bucket.take(0, 1), bucket.take(0, 1)], [Ok(()), Ok(()), Err(100)]);
        assert_eq!([bucket.take(99, 1), bucket.take(100, 1)], [Err(1), Ok(())]);
        assert_eq!(bucket.take(100, 3), Err(u64::MAX), "never at once");
        bucket.charge(5);
        assert_eq!([bucket.take(100, 0), bucket.take(600, 0)], [Err(500), Ok(())]);
        assert_eq!(Bucket::new(0, 0).take(1_000, 1), Err(u64::MAX));
    }

    proptest! {
        /// In no period are more tokens taken than the burst plus the refill.
        #[test]
        fn the_rate_is_never_exceeded(
            per_s in 0_u64..1_000,
            burst in 0_u64..100,
            asked in prop::collection::vec((0_u64..500, 0_u64..20), 1..100),
        ) {
            let mut bucket = Bucket::new(per_s, burst);
            let (mut now_ms, mut taken) = (0, Vec::new());
            for (pause_ms, amount) in asked {
                now_ms += pause_ms;
                match bucket.take(now_ms, amount) {
                    Ok(()) => taken.push((now_ms, amount)),
                    Err(wait_ms) => prop_assert!(wait_ms > 0),
                }
            }
            for (first, (begin_ms, _)) in taken.iter().enumerate() {
                let mut sum = 0;
                for (end_ms, amount) in &taken[first..] {
                    sum += amount;
                    prop_assert!(sum * 1_000 <= burst * 1_000 + per_s * (end_ms - begin_ms));
                }
            }
        }
    }
}
