//! The shard's clock on one replica (`core/node/src/raft/README.md`).
//!
//! The clock is the reading in the last applied stamped entry, plus this node's monotonic time since it applied that
//! entry. An entry is applied after it was stamped, so the clock never gains on the fastest monotonic clock, whichever
//! nodes lead. A leader does not reset its clock to its own stamps, since each stamp would cost it a replication delay.
//!
//! Only a leader that has applied the first entry of its term may read the clock, since all stamps of earlier leaders
//! are applied by then. It also waits until the clock of deadlines has made up for the time that was lost before its term.

use keyspace::clock::{self, ClockEntry, DeadlineClock, Outage, Stamp};
use storage::{ReadRows, StoreError};
use types::{Entry, GroupId, Role};

use super::LocalReplica;
use crate::engine::EngineContext;

/// Interval at which a leader checks whether a stamp is due. The check reads rows, so not every turn makes it.
const CHECK_EVERY_MS: u64 = 100;

/// One replica's view of its shard's clock.
#[derive(Debug)]
pub(crate) struct ShardClock {
    /// The last applied stamp.
    stamp: Option<Stamp>,
    /// The last applied clock of deadlines.
    deadlines: Option<DeadlineClock>,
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
    /// Whether a [`clock::ClockEntry`] is proposed and not applied. Renewals that arrive meanwhile share the next
    /// entry.
    is_proposed: bool,
    /// Time on the shard's clock of the next check whether a stamp is due.
    check_ms: u64,
    /// The clock of deadlines at the end of the log.
    deadlines: Option<DeadlineClock>,
    lost_time: LostTime,
}

/// A leader's progress with the time that the shard's clock has lost before its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostTime {
    Unknown,
    /// The entry that adds it to the clock of deadlines is not applied yet.
    Proposed,
    Counted,
}

/// The state of a leader that has no [`clock::ClockEntry`] in flight.
pub(crate) struct StampCheck {
    /// Whether the periodic check for a stamp is due.
    pub is_due: bool,
    /// The outage that the next entry must record.
    pub outage: Option<Outage>,
}

impl ShardClock {
    /// A clock that continues from a replica's stored stamp.
    pub(super) fn new(stamp: Option<Stamp>, mono_ms: u64) -> ShardClock {
        let base_ms = stamp.map_or(0, |stamp| stamp.now_ms);
        // The monotonic reading is rounded down, which must not count as time that has passed.
        ShardClock {
            stamp,
            deadlines: None,
            base_ms,
            base_mono_ms: mono_ms + 1,
            served_mono_ms: mono_ms,
            led: None,
        }
    }

    /// The clock of deadlines when the shard's clock shows `clock_ms`.
    pub fn of_deadlines(&self, clock_ms: u64) -> u64 {
        clock_ms.saturating_add(self.deadlines.map_or(0, |clock| clock.lead_ms))
    }

    /// Whether the applied rows have a clock of deadlines.
    pub fn has_deadlines(&self) -> bool {
        self.deadlines.is_some()
    }

    /// The clock of deadlines at the end of a leader's log.
    pub fn logged_deadlines(&self) -> Option<DeadlineClock> {
        self.led.as_ref()?.deadlines
    }

    /// The outage before this leader's term, unless it is recorded.
    pub fn unrecorded_outage(&self) -> Option<Outage> {
        self.led.as_ref()?.outage
    }

    /// Records the clock of deadlines at the end of a leader's log.
    pub fn log_deadlines(&mut self, clock: DeadlineClock, lost_time: LostTime) {
        if let Some(led) = &mut self.led {
            (led.deadlines, led.lost_time) = (Some(clock), lost_time);
        }
    }

    /// The clock at a reading of this node's monotonic clock.
    pub fn at(&self, mono_ms: u64) -> u64 {
        self.base_ms.saturating_add(mono_ms.saturating_sub(self.base_mono_ms))
    }

    /// The clock at the beginning of this node's last term as a leader.
    pub fn led_since_ms(&self) -> u64 {
        self.led.as_ref().map_or(0, |led| led.since_ms)
    }

    /// Whether a stamp of this term is applied. Before that, the next leader's clock may be ahead of this clock.
    pub fn is_stamped_in(&self, term: u64) -> bool {
        self.stamp.is_some_and(|stamp| stamp.term == term)
    }

    /// Records a sign of the leader of a term. A leader that has not recorded its outage does not end that outage.
    pub fn note_leader(&mut self, term: u64, mono_ms: u64) {
        if self.is_stamped_in(term) {
            self.served_mono_ms = mono_ms;
        }
    }

    /// Follows an applied entry. `leads` says whether this node leads in the entry's term.
    pub fn applied(&mut self, entry: &Entry, leads: bool, mono_ms: u64) {
        let term = entry.term;
        let is_own = self.led.as_ref().is_some_and(|led| led.term == term);
        let deadlines = ClockEntry::from_entry(&entry.data).and_then(|entry| entry.ok()?.deadlines);
        self.deadlines = deadlines.or(self.deadlines);
        match (clock::reading_in(&entry.data), &mut self.led) {
            (Some(now_ms), Some(led)) if is_own => {
                self.stamp = Some(Stamp { now_ms, term });
                if led.lost_time == LostTime::Proposed {
                    (led.outage, led.lost_time) = (None, LostTime::Counted);
                } else if deadlines.is_none() && clock::is_clock_entry(&entry.data) {
                    (led.outage, led.is_proposed) = (None, false);
                }
            }
            (Some(now_ms), _) => {
                *self = ShardClock {
                    deadlines: self.deadlines,
                    ..ShardClock::new(Some(Stamp { now_ms, term }), mono_ms)
                };
            }
            (None, _) if leads && !is_own => {
                let since_ms = self.at(mono_ms);
                let outage = Some(Outage { from_ms: self.at(self.served_mono_ms), to_ms: since_ms });
                let deadlines = self.deadlines;
                let lost_time = if deadlines.is_some() { LostTime::Unknown } else { LostTime::Counted };
                self.led = Some(Leadership {
                    term,
                    since_ms,
                    outage,
                    is_proposed: false,
                    check_ms: 0,
                    deadlines,
                    lost_time,
                });
            }
            (None, _) => {}
        }
    }

    /// The outages that a leader knows, oldest first.
    pub fn outages(&self, rows: &dyn ReadRows, group: GroupId) -> Result<Vec<Outage>, StoreError> {
        let mut outages = clock::outages(rows, group)?;
        outages.extend(self.led.as_ref().and_then(|led| led.outage));
        Ok(outages)
    }

    /// The reading in the last applied stamp.
    pub fn stamped_ms(&self) -> Option<u64> {
        self.stamp.map(|stamp| stamp.now_ms)
    }

    /// Begins a leader's check for a stamp. `None` while its last entry is not applied.
    pub fn stamp_check(&self, clock_ms: u64) -> Option<StampCheck> {
        let led = self.led.as_ref().filter(|led| !led.is_proposed)?;
        Some(StampCheck { is_due: clock_ms >= led.check_ms, outage: led.outage })
    }

    /// Ends that check. If no entry is needed, nothing in the shard ages, so the outage is dropped.
    pub fn checked(&mut self, clock_ms: u64, is_needed: bool, is_proposed: bool) {
        if let Some(led) = &mut self.led {
            (led.is_proposed, led.check_ms) = (is_proposed, clock_ms + CHECK_EVERY_MS);
            led.outage = led.outage.filter(|_| is_needed);
        }
    }
}

impl LocalReplica {
    /// This replica's reading of the shard's clock, whatever its role.
    pub(crate) fn replica_clock_ms(&self, mono_ms: u64) -> u64 {
        self.clock.at(mono_ms)
    }

    /// The shard's clock, if this node leads and may read it.
    pub fn clock_ms(&self, context: &EngineContext<'_>) -> Option<u64> {
        (self.lost_time() == Some(LostTime::Counted)).then(|| self.clock.at(context.now.mono_ms))
    }

    /// `None` unless this node leads, and has applied the first entry of its term.
    pub fn lost_time(&self) -> Option<LostTime> {
        let led = self.clock.led.as_ref().filter(|led| led.term == self.raft.term())?;
        (self.raft.role() == Role::Leader).then_some(led.lost_time)
    }

    /// Whether entries that need a stamp must wait, since this leader may not read the clock yet.
    pub fn awaits_clock(&self, context: &EngineContext<'_>) -> bool {
        self.raft.role() == Role::Leader && self.clock_ms(context).is_none()
    }

    /// Continues from the stamp in the replica's state, after a start or a snapshot.
    pub fn load_clock(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        self.clock = ShardClock::new(clock::stamp(context.store, self.id())?, context.now.mono_ms);
        self.clock.deadlines = clock::deadline_clock(context.store, self.id())?;
        Ok(())
    }
}
