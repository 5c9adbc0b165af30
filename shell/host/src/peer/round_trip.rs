//! Round-trip times to a peer, measured with the heartbeats that nodes exchange every second. Each heartbeat has
//! its sender's time, the last such time received from the other node, and how long ago that was.

use std::{
    mem,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use wire::message::NodeHeartbeat;

/// Longest plausible time. Longer ones are echoes from before this node's start.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(60);

/// Heartbeats that arrive within this time count as one measurement, since they have waited together.
const BURST: Duration = Duration::from_millis(500);
/// Age at which measurements no longer describe the link.
const OUTDATED: Duration = Duration::from_secs(5);

/// The last three measurements, the newest first, each with the time of its arrival.
#[derive(Debug, Default)]
struct RecentTrips([Option<(Instant, Duration)>; 3]);

impl RecentTrips {
    fn add(&mut self, now: Instant, took: Duration) {
        match &mut self.0[0] {
            Some((at, shortest)) if now.duration_since(*at) < BURST => *shortest = took.min(*shortest),
            _ => self.0 = [Some((now, took)), self.0[0], self.0[1]],
        }
    }

    fn sustained(&self, now: Instant) -> Option<Duration> {
        let [Some((at, newest)), Some((_, second)), Some((_, third))] = self.0 else { return None };
        (now.duration_since(at) < OUTDATED).then_some(newest.min(second).min(third))
    }
}

/// Round-trip times to one peer.
#[derive(Debug)]
pub struct RoundTrip {
    /// Start of this node's time scale. Its first value is random, so that echoes from before a restart are
    /// recognized.
    start: Instant,
    first_us: u64,
    /// The peer's last time, and when it arrived.
    heard: Mutex<Option<(u64, Instant)>>,
    /// The last measured time, or 0.
    last_us: AtomicU64,
    recent: Mutex<RecentTrips>,
    /// Time for which the peer had received no heartbeat of this node, when it sent its last heartbeat.
    unheard_us: AtomicU64,
    /// The measured times.
    pub seconds: Histogram,
}

impl Default for RoundTrip {
    fn default() -> RoundTrip {
        RoundTrip {
            start: Instant::now(),
            first_us: fastrand::u64(1..1 << 62),
            heard: Mutex::default(),
            last_us: AtomicU64::new(0),
            recent: Mutex::default(),
            unheard_us: AtomicU64::new(0),
            seconds: Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
        }
    }
}

impl RoundTrip {
    /// Adds the times to a heartbeat that is sent now.
    pub fn on_send(&self, heartbeat: &mut NodeHeartbeat) {
        heartbeat.sent_us = self.now_us();
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((echo_us, since)) = *heard {
            (heartbeat.echo_us, heartbeat.echo_held_us) = (echo_us, since.elapsed().as_micros() as u64);
        }
    }

    /// Takes the times from a heartbeat that arrived now.
    pub fn on_receive(&self, heartbeat: &mut NodeHeartbeat) {
        let now_us = self.now_us();
        let (sent_us, echo_us) = (mem::take(&mut heartbeat.sent_us), mem::take(&mut heartbeat.echo_us));
        let held_us = mem::take(&mut heartbeat.echo_held_us);
        if sent_us > 0 {
            self.unheard_us.store(held_us, Ordering::Relaxed);
            *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some((sent_us, Instant::now()));
        }
        let took_us = now_us.checked_sub(echo_us).and_then(|took_us| took_us.checked_sub(held_us));
        let took = took_us.map(Duration::from_micros).filter(|took| echo_us > 0 && *took < ROUND_TRIP_MAX);
        if let Some(took) = took {
            self.recent.lock().unwrap_or_else(PoisonError::into_inner).add(Instant::now(), took);
            self.seconds.observe(took.as_secs_f64());
            self.last_us.store((took.as_micros() as u64).max(1), Ordering::Relaxed);
        }
    }

    /// The last measured time in microseconds; `None` before the first measurement.
    pub fn last_us(&self) -> Option<u64> {
        Some(self.last_us.load(Ordering::Relaxed)).filter(|took_us| *took_us > 0)
    }

    /// The shortest of the last three times, which one pause of a node does not raise; `None` if the peer is silent.
    pub fn sustained(&self) -> Option<Duration> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).sustained(Instant::now())
    }

    /// Time for which the peer has received no heartbeat of this node, by its last report.
    pub fn unheard(&self) -> Duration {
        Duration::from_micros(self.unheard_us.load(Ordering::Relaxed))
    }

    fn now_us(&self) -> u64 {
        self.first_us + self.start.elapsed().as_micros() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_delay_is_sustained() {
        let (mut trips, start, ms) = (RecentTrips::default(), Instant::now(), Duration::from_millis);
        let mut after = |measured: [(u64, u64); 3], now_ms| {
            for (at_ms, took_ms) in measured {
                trips.add(start + ms(at_ms), ms(took_ms));
            }
            trips.sustained(start + ms(now_ms))
        };
        assert_eq!(after([(0, 2), (1_000, 1), (2_000, 3)], 2_000), Some(ms(1)));
        assert_eq!(after([(6_000, 3_000), (6_001, 2_000), (6_002, 1_000)], 6_002), Some(ms(1)), "a pause");
        assert_eq!(after([(7_000, 900), (8_000, 800), (9_000, 850)], 9_000), Some(ms(800)));
        assert_eq!(after([(10_000, 900), (11_000, 900), (12_000, 900)], 20_000), None, "a silence");
    }
}
