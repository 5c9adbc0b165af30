//! The leader's entries that record the [shard's clock](crate::raft::replica::shard_clock). One entry carries the ends
//! of leases and the age of the history, and the parts whose data ages decide how often an entry is due.

use keyspace::clock::ClockEntry;
use storage::StoreError;

use crate::{
    api::space_level::SpaceLevel,
    engine::EngineContext,
    raft::{group::Group, replica::shard_clock::StampCheck},
};

/// Longest time between stamps while a shard has leases or deadlines. It bounds the clock's loss in a restart.
const STAMP_EVERY_MS: u64 = 10_000;
/// The same while a lease or key is about to end, and at the beginning of a term: leaders may keep restarting.
const STAMP_OFTEN_MS: u64 = 1_000;

impl Group {
    /// Proposes a [`ClockEntry`] if this node leads and has something to record. Returns whether it did.
    pub(in crate::raft) fn record_clock(&mut self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        let Some(now_ms) = self.clock_ms(context) else { return Ok(false) };
        let term = self.raft.term();
        self.replica.clock.note_leader(term, context.now.mono_ms);
        let Some(StampCheck { is_due: is_check_due, outage }) = self.clock.stamp_check(now_ms) else {
            return Ok(false);
        };
        let has_room = || context.room() >= SpaceLevel::Freeing && !context.is_memory_full();
        if (!is_check_due && !self.leases.has_unlogged()) || !has_room() {
            return Ok(false);
        }
        let every_ms = self.stamp_interval_ms(context, now_ms - self.clock.led_since_ms())?;
        let stamped_ms = self.clock.stamped_ms().unwrap_or(0);
        let is_due = every_ms.is_some_and(|every_ms| outage.is_some() || now_ms >= stamped_ms + every_ms);
        let revision = self.retention.revision_to_record(context, &self.replica, now_ms)?;
        let leases = self.leases.ends_to_log(context.now.mono_ms, now_ms, self.programs.holds_writes());
        let is_needed = is_due || revision.is_some() || !leases.is_empty();
        let entry = ClockEntry { now_ms, outage, revision, leases, deadlines: None };
        // If the proposal is rejected, a later turn tries again.
        let is_proposed = is_needed && self.replica.raft.propose(vec![entry.to_entry().into()]).is_ok();
        if is_proposed {
            self.leases.logging(&entry.leases);
            self.retention.recording(now_ms, revision);
        }
        self.replica.clock.checked(now_ms, is_needed, is_proposed);
        Ok(is_proposed)
    }

    /// Whether this leader has to record the clock before it shows `clock_ms`.
    pub(in crate::raft) fn needs_stamp_by(
        &self,
        context: &EngineContext<'_>,
        clock_ms: u64,
    ) -> Result<bool, StoreError> {
        let since_ms = self.clock.led_since_ms();
        let every_ms = self.stamp_interval_ms(context, self.clock.at(context.now.mono_ms) - since_ms)?;
        let stamped_ms = self.clock.stamped_ms().unwrap_or(0);
        Ok(every_ms.is_some_and(|every_ms| clock_ms >= stamped_ms + every_ms))
    }

    /// Whether a key is about to expire, and the last stamp is not recent. A busy shard thus needs no scan.
    fn lacks_stamp_for_deadline(&self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        let now_ms = self.clock.at(context.now.mono_ms);
        let is_recent =
            self.clock.stamped_ms().is_some_and(|stamped_ms| now_ms < stamped_ms + STAMP_OFTEN_MS);
        Ok(!is_recent
            && self.programs.has_key_due_at(
                context,
                self.id(),
                self.clock.of_deadlines(now_ms + STAMP_EVERY_MS),
            )?)
    }

    /// Longest time between stamps, in a term of this age. `None` if nothing in the shard ages.
    fn stamp_interval_ms(&self, context: &EngineContext<'_>, led_ms: u64) -> Result<Option<u64>, StoreError> {
        let is_young = led_ms < STAMP_EVERY_MS;
        if self.programs.has_deadlines() || keyspace::lease::count(context.store, self.id())? > 0 {
            let ends_soon = self.leases.any_ends_by(context.now.mono_ms + STAMP_EVERY_MS)
                || self.lacks_stamp_for_deadline(context)?;
            return Ok(Some(if is_young || ends_soon { STAMP_OFTEN_MS } else { STAMP_EVERY_MS }));
        }
        // Later in the term, the ticks of the streams are stamps.
        if is_young && stream::needs_clock(context.store, self.id())? {
            return Ok(Some(STAMP_OFTEN_MS));
        }
        self.retention.stamp_interval_ms(context, &self.replica)
    }
}
