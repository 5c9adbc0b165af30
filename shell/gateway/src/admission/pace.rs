//! The rate limits of keyspaces and users. Faster requests wait for their turn, or are rejected if the wait would be
//! long.
//!
//! It uses the generic cell rate algorithm (ITU-T I.371, annex A), with one number for each name: the time of its
//! next turn if all requests came evenly. Time is an argument.

use std::collections::BTreeMap;

use types::limits::KEYSPACES_MAX;

/// Burst after a pause, as the time whose requests may arrive at once.
const BURST_NS: u64 = 100_000_000;
/// Longest time that a request waits for its turn.
pub(crate) const WAIT_MS_MAX: u64 = 1_000;
/// Longest delay that [`Paces::owe`] causes, so that one huge response does not lock its user out for long.
const DEBT_NS_MAX: u64 = 60 * NS_PER_S;
const NS_PER_MS: u64 = 1_000_000;
const NS_PER_S: u64 = 1_000_000_000;

/// Time of each name's next turn. An entry whose time has passed can be dropped.
#[derive(Debug, Default)]
pub(crate) struct Paces(BTreeMap<String, u64>);

impl Paces {
    /// Takes `turns` turns of a name with `per_s` turns a second, and returns the time to wait for them, in
    /// milliseconds.
    ///
    /// # Errors
    /// The time until a retry, in milliseconds, if the wait would be longer than `wait_ms_max`. Then no turn is
    /// taken.
    pub(crate) fn take(
        &mut self,
        now_ms: u64,
        name: &str,
        per_s: u64,
        turns: u64,
        wait_ms_max: u64,
    ) -> Result<u64, u64> {
        let now_ns = now_ms * NS_PER_MS;
        let begin_ns = self.begin_ns(now_ns, name);
        let wait_ms = (begin_ns - now_ns).saturating_sub(BURST_NS).div_ceil(NS_PER_MS);
        if wait_ms > wait_ms_max {
            return Err(wait_ms - wait_ms_max);
        }
        self.set(now_ns, name, begin_ns.saturating_add(duration_ns(turns, per_s)));
        Ok(wait_ms)
    }

    /// Takes turns that were already used. They delay the next turns.
    pub(crate) fn owe(&mut self, now_ms: u64, name: &str, per_s: u64, turns: u64) {
        let now_ns = now_ms * NS_PER_MS;
        let next_ns = self.begin_ns(now_ns, name).saturating_add(duration_ns(turns, per_s));
        self.set(now_ns, name, next_ns.min(now_ns + DEBT_NS_MAX));
    }

    fn begin_ns(&self, now_ns: u64, name: &str) -> u64 {
        self.0.get(name).map_or(now_ns, |next_ns| *next_ns.max(&now_ns))
    }

    fn set(&mut self, now_ns: u64, name: &str, next_ns: u64) {
        if let Some(known_ns) = self.0.get_mut(name) {
            *known_ns = next_ns;
            return;
        }
        if self.0.len() >= KEYSPACES_MAX {
            self.0.retain(|_, next_ns| *next_ns > now_ns);
        }
        self.0.insert(name.to_owned(), next_ns);
    }
}

fn duration_ns(turns: u64, per_s: u64) -> u64 {
    turns.saturating_mul(NS_PER_S) / per_s.max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_keyspace_that_is_not_asked_too_much_does_not_wait_and_others_do_not_matter() {
        let mut paces = Paces::default();
        for request in 0..1_000 {
            assert_eq!(paces.take(request * 10, "even", 100, 1, 0), Ok(0));
            paces.take(request * 10, "much", 100, 1_000, WAIT_MS_MAX).ok();
        }
    }

    #[test]
    fn a_retry_after_the_advised_delay_is_served() {
        let mut paces = Paces::default();
        while paces.take(0, "a", 10, 1, 500).is_ok() {}
        let after_ms = paces.take(0, "a", 10, 1, 500).unwrap_err();
        assert!(paces.take(after_ms - 1, "a", 10, 1, 500).is_err());
        assert!(paces.take(after_ms, "a", 10, 1, 500).is_ok());
    }

    proptest! {
        /// In no period are there more turns than the rate allows, plus a burst and the last request's turns.
        #[test]
        fn never_more_than_the_rate(
            per_s in 1..5_000_u64,
            asked in prop::collection::vec((0..50_u64, 1..20_u64), 1..300),
            wait_ms_max in 0..=WAIT_MS_MAX,
        ) {
            let (mut paces, mut now_ms, mut begun) = (Paces::default(), 0, Vec::new());
            for (pause_ms, turns) in asked {
                now_ms += pause_ms;
                if let Ok(wait_ms) = paces.take(now_ms, "a", per_s, turns, wait_ms_max) {
                    prop_assert!(wait_ms <= wait_ms_max);
                    begun.push((now_ms + wait_ms, turns));
                }
            }
            for first in 0..begun.len() {
                let mut sum = 0;
                for &(at_ms, turns) in &begun[first..] {
                    let stretch_ms = at_ms - begun[first].0 + BURST_NS / NS_PER_MS + 1;
                    prop_assert!(sum * 1_000 <= stretch_ms * per_s + 1_000);
                    sum += turns;
                }
            }
        }
    }
}
