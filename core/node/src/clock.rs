//! The node's hybrid logical clock: fed by its wall clock, by peers' messages and by sessions; shown in receipts.
//!
//! Guarantee G-HLC: the timestamp of a response is greater than that of its request's session. The exception is a
//! timestamp more than [`types::clock::HLC_DRIFT_MS_MAX`] ahead of this node's wall clock: it is counted, and its
//! message or request is processed like any other. No decision depends on timestamps.

use std::sync::{Mutex, MutexGuard, PoisonError};

use types::{Hlc, HybridClock, Now};

use crate::api::NodeConfig;

/// The node's hybrid logical clock, with its last reading of the wall clock.
#[derive(Debug, Default)]
pub(crate) struct NodeClock {
    /// The lock is only for [`NodeClock::shared_answer_hlc`].
    clock: Mutex<HybridClock>,
    wall_ms: u64,
    /// The greatest reading of the wall clock so far.
    wall_ms_max: u64,
    refused: u64,
}

impl NodeClock {
    /// Records a reading of the wall clock.
    pub(crate) fn set_wall(&mut self, now: Now) {
        (self.wall_ms, self.wall_ms_max) = (now.wall_ms, self.wall_ms_max.max(now.wall_ms));
    }

    /// A time in milliseconds that does not fall when the wall clock is set back.
    pub(crate) fn rising_ms(&mut self) -> u64 {
        self.wall_ms_max = self.wall_ms_max.max(self.tick().wall_ms());
        self.wall_ms_max
    }

    /// The timestamp of something that this node does now.
    pub(crate) fn tick(&mut self) -> Hlc {
        own(&mut self.clock).tick(self.wall_ms)
    }

    /// The timestamp of an answer.
    pub(crate) fn answer_hlc(&mut self, _config: &NodeConfig) -> Hlc {
        types::planted!(if _config.has_bug(types::Planted::HlcIsWallClock) {
            return Hlc::at_ms(self.wall_ms);
        });
        self.tick()
    }

    /// Observes a session's timestamp, and returns the timestamp of an answer. `None` if the session is too far ahead,
    /// which only [`NodeClock::observe`] counts.
    pub(crate) fn shared_answer_hlc(&self, now: Now, _config: &NodeConfig, session: Hlc) -> Option<Hlc> {
        types::planted!(if _config.has_bug(types::Planted::HlcIsWallClock) {
            return Some(Hlc::at_ms(now.wall_ms));
        });
        self.lock().observe(session, now.wall_ms).ok()
    }

    /// Advances the clock to the timestamp of a peer or a session. [`Hlc::ZERO`] is ignored.
    pub(crate) fn observe(&mut self, remote: Hlc) {
        if remote != Hlc::ZERO && own(&mut self.clock).observe(remote, self.wall_ms).is_err() {
            self.refused = self.refused.saturating_add(1);
        }
    }

    /// The timestamp of the last event.
    pub(crate) fn last(&self) -> Hlc {
        self.lock().last()
    }

    /// A copy for a lane.
    pub(crate) fn fork(&self) -> NodeClock {
        NodeClock { clock: Mutex::new(*self.lock()), refused: 0, ..*self }
    }

    /// The timestamp of a lane's answer. Each lane uses its own remainder, so a node issues no timestamp twice.
    pub(crate) fn lane_answer_hlc(&mut self, config: &NodeConfig, lane: usize) -> Hlc {
        let mut hlc = self.answer_hlc(config);
        for _ in 0..config.lanes {
            if hlc.0 % config.lanes as u64 != lane as u64 {
                hlc = self.answer_hlc(config);
            }
        }
        hlc
    }

    /// Continues after the timestamps of a lane's copy.
    pub(crate) fn join(&mut self, mut lane: NodeClock) {
        self.refused = self.refused.saturating_add(lane.refused);
        if lane.last() > self.last() {
            std::mem::swap(own(&mut self.clock), own(&mut lane.clock));
        }
    }

    /// Number of timestamps that were too far ahead to be followed.
    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }

    fn lock(&self) -> MutexGuard<'_, HybridClock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn own(clock: &mut Mutex<HybridClock>) -> &mut HybridClock {
    clock.get_mut().unwrap_or_else(PoisonError::into_inner)
}
