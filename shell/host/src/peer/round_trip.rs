//! Round-trip times to a peer, measured with the heartbeats that nodes exchange every second. Each heartbeat has
//! its sender's time, the last such time received from the other node, and how long ago that was. A peer of an
//! older version sends none of them.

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
            self.seconds.observe(took.as_secs_f64());
            self.last_us.store((took.as_micros() as u64).max(1), Ordering::Relaxed);
        }
    }

    /// The last measured time in microseconds; `None` before the first measurement.
    pub fn last_us(&self) -> Option<u64> {
        Some(self.last_us.load(Ordering::Relaxed)).filter(|took_us| *took_us > 0)
    }

    /// Time for which the peer has received no heartbeat of this node, by its last report.
    pub fn unheard(&self) -> Duration {
        Duration::from_micros(self.unheard_us.load(Ordering::Relaxed))
    }

    fn now_us(&self) -> u64 {
        self.first_us + self.start.elapsed().as_micros() as u64
    }
}
