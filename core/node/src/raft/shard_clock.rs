//! The shard's clock on one replica, and the leader's entries that record it (`docs/internals/shard-clock.md`).
//!
//! The clock is the reading in the last applied stamped entry, plus this node's monotonic time since it applied that
//! entry. An entry is applied after it was stamped, so the clock never gains on the fastest monotonic clock, whichever
//! nodes lead. A leader does not reset its clock to its own stamps, since each stamp would cost it a replication delay.
//!
//! Only a leader that has applied the first entry of its term may read the clock, since all stamps of earlier leaders
//! are applied by then.

use keyspace::clock::{self, ClockEntry, Outage, Stamp};
use storage::{ReadRows, StoreError};
use types::{ClusterVersion, Entry, Feature, GroupId, Role};

use super::group::Group;
use crate::{api::space_level::SpaceLevel, engine::EngineContext};

/// Longest time between stamps while a shard has leases or deadlines. It bounds the clock's loss in a restart.
const STAMP_EVERY_MS: u64 = 10_000;
/// The same while a lease or key is about to end, and at the beginning of a term: leaders may keep restarting.
const STAMP_OFTEN_MS: u64 = 1_000;
/// Interval at which a leader checks whether a stamp is due.
const CHECK_EVERY_MS: u64 = 100;

/// One replica's view of its shard's clock.
#[derive(Debug)]
pub(crate) struct ShardClock {
    /// The last applied stamp.
    stamp: Option<Stamp>,
    /// The clock showed `base_ms` when this node's monotonic clock showed `base_mono_ms`.
    base_ms: u64,
    base_mono_ms: u64,
    /// Monotonic time of the last sign of the leader that wrote `stamp`.
    served_mono_ms: u64,
    /// The last term in which this node led and applied its first entry.
    led: Option<Leadership>,
}

/// The clock's state in one term of this node.
#[derive(Debug)]
struct Leadership {
    term: u64,
    /// Time on the shard's clock at which the term's first entry was applied.
    since_ms: u64,
    /// The outage before this term, until it is applied or nothing needs it.
    outage: Option<Outage>,
    /// Whether a [`ClockEntry`] is proposed and not applied. Renewals that arrive meanwhile share the next entry.
    is_proposed: bool,
    /// Time on the shard's clock of the next check whether a stamp is due.
    check_ms: u64,
}

impl ShardClock {
    /// A clock that continues from a replica's stored stamp.
    pub(super) fn new(stamp: Option<Stamp>, mono_ms: u64) -> ShardClock {
        let base_ms = stamp.map_or(0, |stamp| stamp.now_ms);
        // The monotonic reading is rounded down, which must not count as time that has passed.
        ShardClock { stamp, base_ms, base_mono_ms: mono_ms + 1, served_mono_ms: mono_ms, led: None }
    }

    /// The clock at a reading of this node's monotonic clock.
    pub(super) fn at(&self, mono_ms: u64) -> u64 {
        self.base_ms.saturating_add(mono_ms.saturating_sub(self.base_mono_ms))
    }

    /// The clock at the beginning of this node's last term as a leader.
    #[cfg(feature = "planted")]
    pub(super) fn led_since_ms(&self) -> u64 {
        self.led.as_ref().map_or(0, |led| led.since_ms)
    }

    /// Whether times are recorded in the log. A stamp proves the cluster's version to a node that has not learned it
    /// yet. Such a node must log renewals too, since the next leader trusts the recorded ends.
    pub(super) fn is_logged(&self, context: &EngineContext<'_>) -> bool {
        self.stamp.is_some() || context.cluster_version.has(Feature::ShardClock)
    }

    /// Whether a stamp of this term is applied. Before that, the next leader's clock may be ahead of this clock.
    pub(super) fn is_stamped_in(&self, term: u64) -> bool {
        self.stamp.is_some_and(|stamp| stamp.term == term)
    }

    /// Records a sign of the leader of a term. A leader that has not recorded its outage does not end that outage.
    pub(super) fn note_leader(&mut self, term: u64, mono_ms: u64) {
        if self.is_stamped_in(term) {
            self.served_mono_ms = mono_ms;
        }
    }

    /// Follows an applied entry. `leads` says whether this node leads in the entry's term.
    pub(super) fn applied(&mut self, entry: &Entry, leads: bool, mono_ms: u64) {
        let term = entry.term;
        let is_own = self.led.as_ref().is_some_and(|led| led.term == term);
        match (clock::reading_in(&entry.data), &mut self.led) {
            (Some(now_ms), Some(led)) if is_own => {
                self.stamp = Some(Stamp { now_ms, term });
                if clock::is_clock_entry(&entry.data) {
                    (led.outage, led.is_proposed) = (None, false);
                }
            }
            (Some(now_ms), _) => *self = ShardClock::new(Some(Stamp { now_ms, term }), mono_ms),
            (None, _) if leads && !is_own => {
                let since_ms = self.at(mono_ms);
                let outage = Some(Outage { from_ms: self.at(self.served_mono_ms), to_ms: since_ms });
                self.led = Some(Leadership { term, since_ms, outage, is_proposed: false, check_ms: 0 });
            }
            (None, _) => {}
        }
    }

    /// The outages that a leader knows, oldest first.
    pub(super) fn outages(&self, rows: &dyn ReadRows, group: GroupId) -> Result<Vec<Outage>, StoreError> {
        let mut outages = clock::outages(rows, group)?;
        outages.extend(self.led.as_ref().and_then(|led| led.outage));
        Ok(outages)
    }
}

impl Group {
    /// This replica's reading of the shard's clock, whatever its role.
    pub(crate) fn replica_clock_ms(&self, mono_ms: u64) -> u64 {
        self.clock.at(mono_ms)
    }

    /// The shard's clock, if this node leads and may read it.
    pub(super) fn clock_ms(&self, context: &EngineContext<'_>) -> Option<u64> {
        let runs = self.clock.led.as_ref().is_some_and(|led| led.term == self.raft.term());
        (runs && self.raft.role() == Role::Leader).then(|| self.clock.at(context.now.mono_ms))
    }

    /// The stamp for an entry that this node proposes now.
    pub(super) fn stamp_ms(&self, context: &EngineContext<'_>) -> Option<u64> {
        self.clock_ms(context).filter(|_| self.clock.is_logged(context))
    }

    /// Whether entries that need a stamp must wait, since this leader may not read the clock yet.
    pub(super) fn awaits_clock(&self, context: &EngineContext<'_>) -> bool {
        self.raft.role() == Role::Leader && self.clock.is_logged(context) && self.clock_ms(context).is_none()
    }

    /// Continues from the stamp in the replica's state, after a start or a snapshot.
    pub(super) fn load_clock(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        self.clock = ShardClock::new(clock::stamp(context.store, self.id())?, context.now.mono_ms);
        Ok(())
    }

    /// Proposes a [`ClockEntry`] if this node leads and has something to record. Returns whether it did.
    pub(super) fn record_clock(&mut self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        let Some(now_ms) = self.stamp_ms(context) else { return Ok(false) };
        self.clock.note_leader(self.raft.term(), context.now.mono_ms);
        let Some(Leadership { since_ms, outage, is_proposed: false, check_ms, .. }) = self.clock.led else {
            return Ok(false);
        };
        let has_room = || context.room() >= SpaceLevel::Freeing && !context.is_memory_full();
        if (now_ms < check_ms && !self.leases.has_unlogged()) || !has_room() {
            return Ok(false);
        }
        let every_ms = self.stamp_interval_ms(context, now_ms - since_ms)?;
        let stamped_ms = self.clock.stamp.map_or(0, |stamp| stamp.now_ms);
        let is_due = every_ms.is_some_and(|every_ms| outage.is_some() || now_ms >= stamped_ms + every_ms);
        let revision = self.revision_to_record(context, now_ms)?;
        let leases = self.leases.ends_to_log(context.now.mono_ms, now_ms, self.programs.holds_writes());
        let is_needed = is_due || revision.is_some() || !leases.is_empty();
        let entry = ClockEntry { now_ms, outage, revision, leases };
        // If the proposal is rejected, a later turn tries again.
        let is_proposed = is_needed && self.raft.propose(vec![entry.to_entry().into()]).is_ok();
        if is_proposed {
            self.leases.logging(&entry.leases);
            self.retention.recording(now_ms, revision);
        }
        if let Some(led) = &mut self.clock.led {
            (led.is_proposed, led.check_ms) = (is_proposed, now_ms + CHECK_EVERY_MS);
            led.outage = outage.filter(|_| is_needed);
        }
        Ok(is_proposed)
    }

    /// Whether this leader has to record the clock before it shows `clock_ms`.
    pub(super) fn needs_stamp_by(
        &self,
        context: &EngineContext<'_>,
        clock_ms: u64,
    ) -> Result<bool, StoreError> {
        let since_ms = self.clock.led.as_ref().map_or(0, |led| led.since_ms);
        let every_ms = self.stamp_interval_ms(context, self.clock.at(context.now.mono_ms) - since_ms)?;
        let stamped_ms = self.clock.stamp.map_or(0, |stamp| stamp.now_ms);
        Ok(every_ms.is_some_and(|every_ms| clock_ms >= stamped_ms + every_ms))
    }

    /// Whether a key is about to expire, and the last stamp is not recent. A busy shard thus needs no scan.
    fn lacks_stamp_for_deadline(&self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        let (now_ms, cleanup) = (self.clock.at(context.now.mono_ms), &self.programs.cleanup);
        let is_recent = self.clock.stamp.is_some_and(|stamp| now_ms < stamp.now_ms + STAMP_OFTEN_MS);
        Ok(!is_recent
            && cleanup.has_deadlines()
            && cleanup.is_any_due_at(context, self.id(), now_ms + STAMP_EVERY_MS)?)
    }

    /// Longest time between stamps, in a term of this age. `None` if nothing in the shard ages.
    fn stamp_interval_ms(&self, context: &EngineContext<'_>, led_ms: u64) -> Result<Option<u64>, StoreError> {
        let is_young = led_ms < STAMP_EVERY_MS;
        if self.programs.cleanup.has_deadlines() || keyspace::lease::count(context.store, self.id())? > 0 {
            let ends_soon = self.leases.any_ends_by(context.now.mono_ms + STAMP_EVERY_MS)
                || self.lacks_stamp_for_deadline(context)?;
            return Ok(Some(if is_young || ends_soon { STAMP_OFTEN_MS } else { STAMP_EVERY_MS }));
        }
        // Later in the term, the ticks of the streams are stamps.
        if is_young && stream::needs_clock(context.store, self.id())? {
            return Ok(Some(STAMP_OFTEN_MS));
        }
        self.history_stamp_interval_ms(context)
    }
}
