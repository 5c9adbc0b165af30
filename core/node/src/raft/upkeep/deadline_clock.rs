//! The leader's entries that record the [clock of deadlines](DeadlineClock) (`core/node/src/raft/README.md`).
//!
//! Guarantee G-DEADLINE: an outage counts towards each expiry, and a minority of wrong wall clocks expires nothing early.
//! The recorded origin is an upper bound by a majority of the clocks, and a new leader compares it with a lower bound.
//! Only the excess counts as lost, and only at the beginning of a term, before any new deadline. Within a term, a wall
//! clock that jumps moves the origin alone.

use keyspace::{
    clock::{ClockEntry, DeadlineClock},
    program,
};
use storage::StoreError;
use types::{ClusterVersion, Feature};

use crate::{
    api::space_level::SpaceLevel,
    engine::EngineContext,
    members::wall_clocks::WallBounds,
    raft::{group::Group, replica::shard_clock::LostTime},
};

/// Distance of a new origin from its bound, so that the jitter of measurements needs no entries. Each outage can postpone
/// an expiry by as much.
const ORIGIN_SLACK_MS: u64 = 100;
/// Distance from its bound at which an origin is lowered. It exceeds the jitter on the slowest measured link.
const ORIGIN_SLACK_MS_MAX: u64 = 500;
/// Longest wait of a new leader for agreeing clocks. A busy peer sends its clock once a second.
const CLOCKS_WAIT_MS: u64 = 1_500;

impl Group {
    /// Proposes a new clock of deadlines if this node leads and the recorded clock is outdated. Returns whether the
    /// group needs another round.
    pub(in crate::raft) fn follow_wall_clocks(
        &mut self,
        context: &EngineContext<'_>,
    ) -> Result<bool, StoreError> {
        let (Some(lost_time), old) = (self.lost_time(), self.clock.logged_deadlines()) else {
            return Ok(false);
        };
        match (lost_time, old) {
            (LostTime::Unknown, Some(old)) => self.count_lost_time(context, old),
            (LostTime::Counted, _) if self.needs_origin(context, old.is_some())? => {
                let new = self.deadline_clock_now(context, old);
                Ok(Some(new) != old
                    && context.room() >= SpaceLevel::Freeing
                    && self.propose_deadline_clock(context, new, LostTime::Counted))
            }
            _ => Ok(false),
        }
    }

    /// Whether the shard has deadlines, or may get one that an outdated origin would shorten.
    fn needs_origin(&self, context: &EngineContext<'_>, has_origin: bool) -> Result<bool, StoreError> {
        if !has_origin && !context.cluster_version.has(Feature::DeadlineClock) {
            return Ok(false);
        }
        // A closed shard does not look for due keys, but a reshard may copy deadlines into it.
        Ok(self.programs.expects_deadlines()
            || has_origin && self.proposals.queued() + self.programs.queued() > 0
            || self.freeze.is_closed() && self.stores_deadlines(context)?)
    }

    fn stores_deadlines(&self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        program::totals(context.store, self.id()).map(|totals| totals.deadlines + totals.expiring_hashes > 0)
    }

    /// Adds the time that was lost before this term to the clock of deadlines. Like the first entry of a term, the entry
    /// does not wait for room on the disk.
    fn count_lost_time(
        &mut self,
        context: &EngineContext<'_>,
        old: DeadlineClock,
    ) -> Result<bool, StoreError> {
        let (now_ms, bounds) = (self.clock.at(context.now.mono_ms), context.peers.wall_bounds(context.now));
        let may_wait = now_ms < self.clock.led_since_ms() + CLOCKS_WAIT_MS;
        if may_wait && !bounds.is_some_and(WallBounds::are_close) && self.stores_deadlines(context)? {
            return Ok(false);
        }
        let reached_ms = bounds.map_or(0, |bounds| bounds.earliest_ms);
        let lost_ms = reached_ms.saturating_sub(old.origin_ms.saturating_add(now_ms));
        if lost_ms == 0 || types::has_bug!(context.has_bug(types::Planted::OutagePostponesExpiry)) {
            self.replica.clock.log_deadlines(old, LostTime::Counted);
            self.follow_wall_clocks(context)?;
            return Ok(true);
        }
        let lead_ms = old.lead_ms.saturating_add(lost_ms);
        let new = DeadlineClock { lead_ms, ..self.deadline_clock_now(context, None) };
        Ok(self.propose_deadline_clock(context, new, LostTime::Proposed))
    }

    /// The clock with an origin that fits the present time of day.
    fn deadline_clock_now(&self, context: &EngineContext<'_>, old: Option<DeadlineClock>) -> DeadlineClock {
        let now_ms = self.clock.at(context.now.mono_ms);
        let bounds = context.peers.wall_bounds(context.now);
        let least_ms = bounds.map_or(u64::MAX, |bounds| bounds.latest_ms.saturating_sub(now_ms));
        let fitting = least_ms..=least_ms.saturating_add(ORIGIN_SLACK_MS_MAX);
        let kept_ms = old.map(|old| old.origin_ms).filter(|origin_ms| fitting.contains(origin_ms));
        let origin_ms = kept_ms.unwrap_or(least_ms.saturating_add(ORIGIN_SLACK_MS));
        DeadlineClock { origin_ms, ..old.unwrap_or_default() }
    }

    /// Returns whether the entry has entered the log. Otherwise a later turn tries again.
    fn propose_deadline_clock(
        &mut self,
        context: &EngineContext<'_>,
        clock: DeadlineClock,
        lost_time: LostTime,
    ) -> bool {
        // The first stamp of a term ends the outage, so the leases need their extension with it.
        let outage = self.clock.unrecorded_outage().filter(|_| lost_time == LostTime::Proposed);
        let now_ms = self.clock.at(context.now.mono_ms);
        let entry = ClockEntry { now_ms, outage, deadlines: Some(clock), ..ClockEntry::default() };
        let is_proposed = self.replica.raft.propose(vec![entry.to_entry().into()]).is_ok();
        if is_proposed {
            self.replica.clock.log_deadlines(clock, lost_time);
        }
        is_proposed
    }
}
