//! Expiry of leases, which only a leader tracks.
//!
//! Guarantee G-LEASE: a lease lives at least its time to live from when its last acknowledged grant or keep-alive was
//! *sent*, however leaders change and wall clocks jump. Monotonic clocks must run at the same speed: a client that
//! relies on a lease allows for the difference between its clock and the leader's (see
//! `docs/concepts/leases-and-locks.md`). A lease that is not renewed ends soon after its time to live.
//!
//! - The timers run on the leader's monotonic clock. A leader starts them once it has applied the first entry of its
//!   term, and so all that earlier leaders committed. It cannot know the earlier leaders' promises. But none was longer
//!   than the time to live, and none lasts beyond the lease's recorded end ([`renewals`]). Below cluster
//!   version 7 no ends are recorded, so every lease gets its whole time to live again.
//! - A keep-alive is acknowledged once a ReadIndex round has confirmed this leader. It counts from when the round
//!   *began*, which is after the keep-alive was sent. A majority answered the round in this term after it began. No
//!   later term therefore had a leader by then, so a later leader starts its timers afterwards. A
//!   leader that was deposed before the keep-alive was sent gets no confirmation. A follower's request
//!   (`follower_reads`) or a read lease (`read_leases`) can replace the round: each proves that no later
//!   term had a leader when the keep-alive was sent.
//! - When the time is up the leader proposes an expiry entry. From then on it acknowledges no keep-alive of the lease:
//!   keep-alives wait until the entry is applied, or until another leader may decide.
//! - An expiry cannot hit a lease that a later leader renewed. An expiry proposed in term T is in the log before the
//!   first entry of the next term that commits, or it never commits (Raft paper, 5.4.2: a leader appends in its own
//!   term alone, and terms do not go back along the log). A later leader acknowledges keep-alives only after it has
//!   applied its own first entry, and with it the expiry, so it then knows no such lease. Applying checks the term once
//!   more. It also checks that the lease is of the intended grant, and not a later lease with the same id.

mod ends;
mod expiry;
#[cfg(feature = "planted")]
mod planted;
pub(crate) mod renewals;
pub mod shared_keep_alives;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use keyspace::{LeaseOutcome, LeaseRecord, clock::LeaseEnd, restore::FreezeRow};
use types::{Entry, LeaseId};

use self::{ends::GuestWork, renewals::RENEWAL_SLACK_MS};
use crate::raft::requests::ConfirmedReads;

/// Most leases that one proposal ends. If they have more than [`SMALL_LEASE_KEYS_MAX`] keys in total, it ends only one.
const EXPIRE_BATCH_MAX: usize = 32;

/// Most ends of leases that one entry records. It keeps the entry short, since keep-alives wait for it.
const LOGGED_ENDS_MAX: usize = 1_024;

/// Leases that are swept for each grant. It is more than one, so that the sweep keeps up with any rate of grants.
const SWEPT_PER_GRANT: usize = 2;
/// Most leases that are swept at once. It bounds the delay of a turn after a burst of grants.
const SWEPT_MAX: usize = 1_024;

/// Timer of one lease.
#[derive(Clone, Copy, Debug)]
struct LeaseTimer {
    ttl_ms: u64,
    granted: u64,
    /// End of the lease, on this node's monotonic clock.
    ends_ms: u64,
    /// The entry that ends it is proposed.
    expiring: bool,
}

impl LeaseTimer {
    fn remaining_ms(&self, now_ms: u64) -> u64 {
        if self.expiring { 0 } else { self.ends_ms.saturating_sub(now_ms) }
    }
}

/// Outcome of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepAliveOutcome {
    /// The lease lives for this many milliseconds from when the request was sent.
    Alive(u64),
    /// The end of the lease is proposed.
    Ending,
    /// There is no such lease.
    Unknown,
}

/// Progress of a new leader in reading the leases that it found.
#[derive(Clone, Copy, Debug)]
struct Read {
    to: Option<LeaseId>,
}

/// The leases of one group at its leader; empty elsewhere.
///
/// Invariant: `ends` has exactly the timers that are not expiring.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The term that this node leads in and whose first entry it has applied.
    term: Option<u64>,
    /// Set while the leases that existed at the election are being read, a batch in each poll. It has the last lease
    /// that was read.
    reading: Option<Read>,
    timed: BTreeMap<LeaseId, LeaseTimer>,
    /// Leases whose end is not proposed, by the time of their end.
    ends: BTreeSet<(u64, LeaseId)>,
    /// Keep-alives of leases whose end is proposed.
    held: Vec<(LeaseId, u64)>,
    /// Leases whose renewals have to be logged, and other leases without a recorded end. All of them have timers.
    renewed: BTreeSet<LeaseId>,
    without_end: BTreeSet<LeaseId>,
    /// Leases of deadlines whose renewals have to be logged, each with its new remaining time.
    renewed_deadlines: BTreeMap<LeaseId, u64>,
    /// Confirmed queries that wait for the next entry that records the clock.
    held_for_log: Vec<ConfirmedReads>,
    /// Number of leases to sweep before the next poll ends, and the lease that was swept last: see [`Leases::sweep`].
    to_sweep: usize,
    swept_to: Option<LeaseId>,
    guests: GuestWork,
    /// The shard's last pause, which extends the recorded ends.
    pause: FreezeRow,
}

impl Leases {
    /// Whether this node runs the lease timers in this term.
    pub(crate) fn counts_in(&self, term: u64) -> bool {
        self.term == Some(term) && self.reading.is_none()
    }

    /// Whether a new leader still reads its leases, or keep-alives are held.
    pub(crate) fn has_work(&self) -> bool {
        self.reading.is_some()
            || !self.held.is_empty()
            || !self.held_for_log.is_empty()
            || !self.guests.is_empty()
    }

    /// Whether a lease has a timer here.
    #[cfg(feature = "planted")]
    pub(crate) fn knows(&self, id: LeaseId) -> bool {
        self.timed.contains_key(&id)
    }

    /// Whether there is nothing to forget, as on a follower.
    fn is_empty(&self) -> bool {
        self.term.is_none() && self.timed.is_empty() && self.held.is_empty() && self.guests.is_empty()
    }

    /// Forgets all leases, since this node no longer leads. Returns the keep-alives that were held.
    pub(crate) fn clear(&mut self) -> Vec<u64> {
        let Leases { held, held_for_log, .. } = std::mem::take(self);
        let logging = held_for_log.into_iter().flat_map(|reads| reads.ids);
        held.into_iter().map(|(_, request)| request).chain(logging).collect()
    }

    /// Starts reading the existing leases, since this node now leads. Leases that are granted or end meanwhile are
    /// tracked as usual.
    fn begin(&mut self, term: u64) {
        (self.term, self.reading) = (Some(term), Some(Read { to: None }));
    }

    /// Starts the timers of the next batch, each with the milliseconds that `left_ms` returns. The batch ends at `to`,
    /// or at the last lease if `to` is `None`.
    fn inherit(
        &mut self,
        now_ms: u64,
        found: Vec<(LeaseId, LeaseRecord)>,
        to: Option<LeaseId>,
        left_ms: impl Fn(&LeaseRecord) -> u64,
    ) {
        for (id, record) in found {
            types::mark!("lease_inherited");
            self.start(id, &record, now_ms.saturating_add(left_ms(&record)));
        }
        if to.is_some() {
            types::mark!("leases_read_in_parts");
        }
        self.reading = to.map(|to| Read { to: Some(to) });
    }

    /// Starts the timer of a lease that this leader has not granted.
    fn start(&mut self, id: LeaseId, record: &LeaseRecord, ends_ms: u64) {
        if record.is_guest() {
            self.guests.needs_review |= self.reading.is_some();
            return;
        }
        self.insert(id, record.ttl_ms, record.granted, ends_ms);
        if record.ends_ms.is_none() {
            self.request_first_end(id);
        }
    }

    fn insert(&mut self, id: LeaseId, ttl_ms: u64, granted: u64, ends_ms: u64) {
        self.remove(id);
        self.timed.insert(id, LeaseTimer { ttl_ms, granted, ends_ms, expiring: false });
        self.ends.insert((ends_ms, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(timed) = self.timed.remove(&id) {
            self.ends.remove(&(timed.ends_ms, id));
            self.renewed.remove(&id);
            self.without_end.remove(&id);
        }
    }

    /// Handles an applied entry that concerns leases. Returns the keep-alives that no longer need to wait.
    pub(crate) fn applied(&mut self, now_ms: u64, outcome: &LeaseOutcome) -> Vec<u64> {
        if self.term.is_none() {
            return Vec::new();
        }
        match *outcome {
            LeaseOutcome::Granted { id, ttl_ms, granted, .. } => {
                self.insert(id, ttl_ms, granted, now_ms.saturating_add(ttl_ms));
                self.to_sweep += SWEPT_PER_GRANT;
            }
            LeaseOutcome::Ended { id, .. } => self.remove(id),
            // The lease ended with its last key, before it expired.
            LeaseOutcome::NotFound { id, .. } if self.timed.get(&id).is_some_and(|timed| timed.expiring) => {
                self.remove(id);
            }
            _ => return Vec::new(),
        }
        let ended = |id: &LeaseId| !self.timed.get(id).is_some_and(|timed| timed.expiring);
        let free = self.held.extract_if(.., |(id, _)| ended(id));
        free.map(|(_, request)| request).collect()
    }

    /// Renews a lease. A round that began at `asked_ms` has confirmed this leader.
    pub(crate) fn keep_alive(&mut self, id: LeaseId, asked_ms: u64) -> KeepAliveOutcome {
        let Some(timed) = self.timed.get_mut(&id) else { return KeepAliveOutcome::Unknown };
        if timed.expiring {
            types::mark!("keep_alive_of_ending_lease");
            return KeepAliveOutcome::Ending;
        }
        let ends_ms = asked_ms.saturating_add(timed.ttl_ms);
        if ends_ms > timed.ends_ms {
            self.ends.remove(&(timed.ends_ms, id));
            timed.ends_ms = ends_ms;
            self.ends.insert((ends_ms, id));
        }
        KeepAliveOutcome::Alive(timed.ttl_ms)
    }

    /// Extends the timers that were running out by a span in which no keep-alive could be answered.
    pub fn postpone(&mut self, from_ms: u64, to_ms: u64) {
        let span_ms = to_ms - from_ms;
        let near = (from_ms, LeaseId(0))..(to_ms + span_ms, LeaseId(0));
        for (ends_ms, id) in self.ends.extract_if(near, |_| true).collect::<Vec<_>>() {
            self.timed.entry(id).and_modify(|timed| timed.ends_ms = ends_ms + span_ms);
            self.ends.insert((ends_ms + span_ms, id));
        }
    }

    /// Keeps a keep-alive waiting for the end of its lease.
    pub(crate) fn hold(&mut self, id: LeaseId, request: u64) {
        self.held.push((id, request));
    }

    /// Keeps a confirmed query waiting for the next entry that records the clock.
    pub fn hold_for_log(&mut self, reads: ConfirmedReads) {
        self.held_for_log.push(reads);
    }

    /// Returns the queries that have waited for an applied entry, if that entry records the clock.
    pub fn take_logged(&mut self, entry: &Entry) -> Vec<ConfirmedReads> {
        if keyspace::clock::is_clock_entry(&entry.data) {
            std::mem::take(&mut self.held_for_log)
        } else {
            Vec::new()
        }
    }

    /// Requests an entry for the renewal of a lease that has a timer.
    fn request_renewal(&mut self, id: LeaseId) {
        self.without_end.remove(&id);
        self.renewed.insert(id);
    }

    /// Requests an entry that moves a deadline to `left_ms` after the entry's stamp.
    fn request_deadline(&mut self, id: LeaseId, left_ms: u64) {
        self.renewed_deadlines.insert(id, left_ms);
    }

    /// Requests an entry that records the end of a lease's timer, if it has one.
    fn request_first_end(&mut self, id: LeaseId) {
        if self.timed.contains_key(&id) {
            self.without_end.insert(id);
        }
    }

    /// Whether ends of leases wait for an entry.
    pub fn has_unlogged(&self) -> bool {
        !self.renewed.is_empty() || !self.without_end.is_empty() || self.renews_deadlines()
    }

    /// Whether renewals of deadlines wait for an entry.
    pub fn renews_deadlines(&self) -> bool {
        !self.renewed_deadlines.is_empty()
    }

    /// The ends for the next entry, whose stamp is `clock_ms`. Renewals come first, since clients wait for them.
    /// Deadlines stay as they are while a long program holds writes, since its entry repeats those of its keys.
    pub fn ends_to_log(&self, now_ms: u64, clock_ms: u64, holds_writes: bool) -> Vec<LeaseEnd> {
        let renewed =
            self.renewed.iter().map(|id| (id, self.timed[id].ttl_ms.saturating_add(RENEWAL_SLACK_MS)));
        let others = self.without_end.iter().map(|id| (id, self.timed[id].ends_ms.saturating_sub(now_ms)));
        let end = |(id, left_ms): (&LeaseId, u64)| LeaseEnd {
            id: id.0,
            granted: self.timed[id].granted,
            ends_ms: clock_ms.saturating_add(left_ms),
        };
        let deadlines = self.renewed_deadlines.iter().filter(|_| !holds_writes).map(|(id, left_ms)| {
            LeaseEnd { id: id.0, granted: 0, ends_ms: clock_ms.saturating_add(*left_ms) }
        });
        renewed.map(end).chain(deadlines).chain(others.map(end)).take(LOGGED_ENDS_MAX).collect()
    }

    /// Records that an entry with these ends is proposed.
    pub fn logging(&mut self, ends: &[LeaseEnd]) {
        for id in ends.iter().map(|end| LeaseId(end.id)) {
            self.renewed_deadlines.remove(&id);
            self.renewed.remove(&id);
            self.without_end.remove(&id);
        }
    }

    /// Whether a timer ends at this time or earlier.
    pub fn any_ends_by(&self, by_ms: u64) -> bool {
        self.ends.first().is_some_and(|(ends_ms, _)| *ends_ms <= by_ms)
    }

    /// Forgets the held keep-alives that no longer wait.
    fn keep(&mut self, waits: impl Fn(u64) -> bool) {
        self.held.retain(|(_, request)| waits(*request));
        self.held_for_log.retain(|reads| reads.ids.iter().any(|id| waits(*id)));
    }

    /// Milliseconds for which a lease lives at least; 0 when its end is proposed.
    pub(crate) fn remaining_ms(&self, id: LeaseId, now_ms: u64) -> Option<u64> {
        Some(self.timed.get(&id)?.remaining_ms(now_ms))
    }

    /// The [remaining time](Leases::remaining_ms) of each lease.
    pub fn all_remaining_ms(&self, now_ms: u64) -> BTreeMap<LeaseId, u64> {
        self.timed.iter().map(|(id, timed)| (*id, timed.remaining_ms(now_ms))).collect()
    }

    /// The first batch of expired leases, each with its grant.
    pub(crate) fn due(&self, now_ms: u64) -> Vec<(LeaseId, u64)> {
        let due = self.ends.iter().take_while(|(ends_ms, _)| *ends_ms <= now_ms).take(EXPIRE_BATCH_MAX);
        due.map(|(_, id)| (*id, self.timed[id].granted)).collect()
    }

    /// The next leases to sweep, round-robin.
    fn next_to_sweep(&mut self) -> Vec<LeaseId> {
        let count = std::mem::take(&mut self.to_sweep).min(SWEPT_MAX);
        let after = self.swept_to.map_or(Bound::Unbounded, Bound::Excluded);
        let found: Vec<LeaseId> =
            self.timed.range((after, Bound::Unbounded)).take(count).map(|(id, _)| *id).collect();
        self.swept_to = found.last().copied().filter(|_| found.len() == count);
        found
    }

    /// Whether a lease gets no renewal any more.
    fn is_expiring(&self, id: LeaseId) -> bool {
        self.timed.get(&id).is_some_and(|timed| timed.expiring)
    }

    /// Records that the expiry of a lease is proposed.
    pub(crate) fn expiring(&mut self, id: LeaseId) {
        if let Some(timed) = self.timed.get_mut(&id) {
            timed.expiring = true;
            self.ends.remove(&(timed.ends_ms, id));
        }
    }

    pub fn check_invariants(&self) {
        assert!(self.ends.len() <= self.timed.len());
        assert!(self.renewed.len() <= self.timed.len() && self.without_end.len() <= self.timed.len());
        if let Some((ends_ms, id)) = self.ends.first() {
            assert!(self.timed.get(id).is_some_and(|timer| timer.ends_ms == *ends_ms && !timer.expiring));
        }
    }
}

#[cfg(test)]
mod tests;
