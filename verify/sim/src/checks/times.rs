//! Compares the times in receipts with the observed readings of each node's wall clock.
//!
//! Guarantee G-HLC: a response's `hlc` is greater than that of every response that its request's session knew of,
//! unless that one was further ahead of all readings of the responding node's wall clock than the bound allows. A
//! response's `hlc` itself is never further ahead than that.

use std::collections::BTreeMap;

use types::{Hlc, NodeId, Receipt, SessionToken, clock::HLC_DRIFT_MS_MAX};

use crate::world::failure::Violation;

/// The latest reading of each node's wall clock, with the node's boot.
type WallReadings = BTreeMap<NodeId, (u64, u64)>;

/// Checks the timestamps of responses against sessions and wall clocks.
#[derive(Debug, Default)]
pub struct TimestampChecker {
    walls: WallReadings,
    /// For each request, the readings of all wall clocks when it arrived.
    asked: BTreeMap<u64, WallReadings>,
    /// Number of responses whose timestamp had to be later than the session's.
    pub followed: u64,
}

impl TimestampChecker {
    /// Records a reading of a node's wall clock.
    pub fn on_clock(&mut self, node: NodeId, boot: u64, wall_ms: u64) {
        let known = self.walls.entry(node).or_default();
        *known = if known.0 == boot { (boot, known.1.max(wall_ms)) } else { (boot, wall_ms) };
    }

    /// Records the arrival of a request.
    pub fn on_request(&mut self, token: u64) {
        self.asked.insert(token, self.walls.clone());
    }

    /// Checks the timestamp of a response.
    ///
    /// # Errors
    /// If the timestamp is not later than the session's, or too far ahead of the wall clocks.
    pub fn on_reply(
        &mut self,
        token: u64,
        session: &SessionToken,
        receipt: &Receipt,
    ) -> Result<(), Violation> {
        let Some(asked) = self.asked.remove(&token) else { return Ok(()) };
        let wall_of = |walls: &WallReadings| walls.get(&receipt.served_by).copied();
        let (before, now) = (wall_of(&asked), wall_of(&self.walls));
        let wrong = |message: String| Err(Violation::safety("hlc_follows_causality", message));
        if receipt.session.hlc() < receipt.hlc {
            return wrong(format!("the session does not carry the time: {receipt:?}"));
        }
        // A response from an earlier boot, or one combined from several nodes, cannot be compared with a single
        // clock.
        let (Some((boot, before_ms)), Some((boot_now, now_ms)), None) = (before, now, receipt.shards) else {
            return Ok(());
        };
        if boot != boot_now {
            return Ok(());
        }
        // One more millisecond is allowed, since the counter of a timestamp can overflow into it.
        if receipt.hlc > Hlc::at_ms(now_ms + HLC_DRIFT_MS_MAX + 1) {
            return wrong(format!("the wall clock said {now_ms} at most: {receipt:?}"));
        }
        let must_follow = session.hlc().wall_ms() <= before_ms + HLC_DRIFT_MS_MAX;
        self.followed += u64::from(must_follow && session.hlc() != Hlc::ZERO);
        if must_follow && receipt.hlc <= session.hlc() {
            return wrong(format!(
                "the session knew of {}, and the wall clock had said {before_ms}: {receipt:?}",
                session.hlc()
            ));
        }
        Ok(())
    }
}
