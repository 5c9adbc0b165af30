//! Limits on one agent's calls and bytes per minute, so that an agent in a loop does not slow down others. Time is
//! an argument.

use types::bucket::Bucket;

/// The remaining calls and response bytes of one agent. Each call is counted here before it runs.
#[derive(Debug)]
pub struct Budget {
    calls: Bucket,
    bytes: Bucket,
}

impl Budget {
    /// Creates a full budget with these limits per minute. The whole budget of a minute can be spent at once.
    pub fn new(calls_per_minute: u64, bytes_per_minute: u64) -> Budget {
        // A bucket refills per second: with sixtieths of a call or byte as the unit, limits per minute are exact.
        let of = |per_minute: u64| Bucket::new(per_minute, per_minute.saturating_mul(60));
        Budget { calls: of(calls_per_minute), bytes: of(bytes_per_minute) }
    }

    /// Takes one call from the budget.
    ///
    /// # Errors
    /// If the calls or bytes are spent: a text that says which, and when more are available.
    pub fn call(&mut self, now_ms: u64) -> Result<(), String> {
        self.room(now_ms)?;
        self.calls.take(now_ms, 60).map_err(|wait_ms| spent("calls", wait_ms))
    }

    /// The bytes that a response may have now.
    ///
    /// # Errors
    /// As for [`Budget::call`].
    pub fn room(&mut self, now_ms: u64) -> Result<usize, String> {
        self.bytes.take(now_ms, 0).map_err(|wait_ms| spent("bytes", wait_ms))?;
        // The bucket only says whether it has an amount, so the balance is found bit by bit.
        let has = |bytes: usize| self.bytes.clone().take(now_ms, bytes as u64 * 60).is_ok();
        Ok((0..31).rev().fold(0, |room, bit| if has(room | (1 << bit)) { room | (1 << bit) } else { room }))
    }

    /// Subtracts the length of a response. If the response is longer than the remaining budget, the next call waits
    /// for the difference.
    pub fn answered(&mut self, bytes: usize) {
        self.bytes.charge((bytes as u64).saturating_mul(60));
    }
}

fn spent(what: &str, wait_ms: u64) -> String {
    let seconds = wait_ms.div_ceil(1_000);
    format!(
        "not done: this agent's {what}-per-minute limit is reached; retry in {seconds} s. To use less, read many keys, \
         and the keys that their values name, with one read_many. In a Raft keyspace, wait for changes with watch"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_so_many_calls_and_bytes() {
        let mut budget = Budget::new(30, 1_000);
        assert!((0..30).all(|_| budget.call(0).is_ok()));
        assert!(budget.call(0).unwrap_err().contains("calls-per-minute limit is reached; retry in 2 s"));
        assert!(budget.call(2_000).is_ok());
        budget.answered(300);
        assert_eq!(budget.room(2_000), Ok(700));
        budget.answered(1_200);
        assert!(budget.call(10_000).unwrap_err().contains("bytes"));
        assert!(budget.call(32_000).is_ok());
    }
}
