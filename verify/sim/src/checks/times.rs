//! Compares the times in receipts with the readings of each node's wall clock, as the node has corrected them.
//!
//! Guarantee G-HLC: a response's `hlc` is greater than that of every response that its request's session knew of,
//! unless that one was further ahead of the responding node's wall clock than the bound allows. A response's `hlc`
//! itself is never further ahead than that, whatever the clock showed earlier.

use std::collections::BTreeMap;

use types::{
    Hlc, NodeId, Receipt, SessionToken,
    clock::{HLC_DRIFT_MS_MAX, HLC_RETURN_MS},
};

use crate::world::failure::Violation;

/// Readings of a node's wall clock in one boot.
#[derive(Clone, Copy, Debug, Default)]
struct Wall {
    boot: u64,
    last_ms: u64,
    highest_ms: u64,
    /// Sum of all backward steps.
    set_back_ms: u64,
}

type WallReadings = BTreeMap<NodeId, Wall>;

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
        if known.boot != boot {
            *known = Wall { boot, ..Wall::default() };
        }
        known.set_back_ms += known.last_ms.saturating_sub(wall_ms);
        (known.last_ms, known.highest_ms) = (wall_ms, known.highest_ms.max(wall_ms));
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
        let (Some(before), Some(now), None) = (before, now, receipt.shards) else {
            return Ok(());
        };
        if before.boot != now.boot {
            return Ok(());
        }
        // Bounds of all readings during the request.
        let set_back_ms = now.set_back_ms - before.set_back_ms;
        let (before_ms, now_ms) = (before.last_ms.saturating_sub(set_back_ms), now.last_ms + set_back_ms);
        // One more millisecond is allowed, since the counter of a timestamp can overflow into it.
        if receipt.hlc > Hlc::at_ms(now.highest_ms + HLC_DRIFT_MS_MAX + 1)
            || receipt.hlc.wall_ms() > now_ms + HLC_RETURN_MS + 1
        {
            return wrong(format!("the wall clock said {now_ms} at most: {receipt:?}"));
        }
        let must_follow = session.hlc().wall_ms() <= before_ms + HLC_DRIFT_MS_MAX
            // A clock that another timestamp has moved far ahead returns to its wall clock after a long step back.
            && set_back_ms <= HLC_RETURN_MS - HLC_DRIFT_MS_MAX;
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
