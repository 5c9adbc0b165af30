//! A limit on the bytes that some work may use per second.

/// Unused time that the work may make up for, in milliseconds. It exceeds the usual interval between two calls.
const BURST_MS: u64 = 200;

/// The time up to which spent bytes have used the rate. One expense may exceed the rate, and later ones then wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ByteBudget {
    used_until_us: u64,
}

impl ByteBudget {
    /// Whether bytes may be spent now.
    pub fn has_room(&self, now_ms: u64) -> bool {
        self.used_until_us / 1_000 <= now_ms
    }

    pub fn spend(&mut self, now_ms: u64, bytes: u64, bytes_per_s: u64) {
        let from_us = self.used_until_us.max(now_ms.saturating_sub(BURST_MS).saturating_mul(1_000));
        self.used_until_us = from_us.saturating_add(bytes.saturating_mul(1_000_000) / bytes_per_s.max(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kilobytes spent in ten seconds at 100 kB/s, after a long pause.
    fn spent(every_ms: usize) -> u64 {
        let (mut budget, mut spent) = (ByteBudget::default(), 0);
        for now_ms in (60_000..=70_000).step_by(every_ms) {
            while budget.has_room(now_ms) {
                budget.spend(now_ms, 1_000, 100_000);
                spent += 1;
            }
        }
        spent
    }

    #[test]
    fn the_rate_holds_at_any_interval_and_a_pause_saves_only_one_burst() {
        assert_eq!([1, 20, 100].map(spent), [1_021; 3]);
    }
}
