//! The order of a leader's requests for held keys. It matters only for progress, since a hold also stops an entry.
//!
//! No cycle of waits forms. A request waits only for older waiters, and for holders. A holder's own steps wait only for
//! younger holders, and otherwise give way. Nothing starves either: no Prepare passes an older waiter.

use std::collections::BTreeMap;

use keyspace::commit::{Age, AttemptId, CommitState, Footprint, HoldIndex};
use types::GroupId;

use super::stalled::StalledParts;
use crate::raft::requests::ConfirmedReads;

/// Time behind one holder after which a waiter lets Prepares pass, in milliseconds. That holder's home has probably
/// stopped, which should not stop the waiter's other keys.
const STUCK_MS: u64 = 1_000;
/// Time behind one holder after which a program is refused, in milliseconds. A Redis client names no deadline, and its
/// connection's further commands wait meanwhile.
const PROGRAM_WAIT_MS: u64 = 6_000;

/// A place in the queue. Older requests sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    age: Age,
    /// The home and its term. A node issues each age once, so only the attempts of one transaction are equal up to here.
    leader: (GroupId, u64),
    number: u64,
}

impl Rank {
    pub fn of_step(age: Age, attempt: AttemptId) -> Rank {
        Rank { age, leader: (attempt.group, attempt.term), number: attempt.number }
    }

    fn is_older_than(self, other: Rank) -> bool {
        (self.age, self.leader) < (other.age, other.leader)
    }
}

/// The way in which a request uses its keys.
#[derive(Debug)]
pub(super) enum WaiterKind {
    /// A read with its confirmation, which stays valid for every later state.
    Read(ConfirmedReads),
    /// A command or a Decide.
    Write,
    Program,
    Prepare(AttemptId),
    /// A transaction without parts, which restarts once nothing older needs its keys in the home.
    Restart,
}

/// A request that needs keys.
#[derive(Debug)]
pub(super) struct Waiter {
    pub id: u64,
    pub kind: WaiterKind,
    footprint: Footprint,
    gives_way: bool,
    /// A program that only reads has the kind `Read`.
    pub is_program: bool,
    /// Whether the request waits for no [stalled part](super::stalled). A read passes it, and a write is refused.
    pub avoids_stalled: bool,
    /// Whether the request is on its way out of the queue. It keeps its place until it has run.
    is_woken: bool,
    /// The oldest conflicting holder, and the time since which it has been that.
    holder: Option<(AttemptId, u64)>,
}

impl Waiter {
    pub fn new(id: u64, kind: WaiterKind, footprint: Footprint, gives_way: bool) -> Waiter {
        let is_program = matches!(kind, WaiterKind::Program);
        Waiter {
            id,
            kind,
            footprint,
            gives_way,
            is_program,
            avoids_stalled: false,
            is_woken: false,
            holder: None,
        }
    }

    fn is_stuck(&self, now_ms: u64) -> bool {
        self.holder.is_some_and(|(_, since_ms)| now_ms >= since_ms + STUCK_MS)
    }
}

/// The queue's answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Run,
    Wait,
    /// The step's attempt must release its parts, and begin again.
    Restart,
    /// The request is refused, because this home has held its keys for too long.
    Held(GroupId),
}

#[derive(Debug)]
struct ActivePause {
    footprint: Footprint,
    until_ms: u64,
    /// The end of the log when the pause began. Earlier writes may still change the keys.
    last_index: u64,
}

/// The state against which a request is judged.
#[derive(Clone, Copy)]
pub(super) struct ShardState<'a> {
    pub commits: &'a CommitState,
    pub stalled: &'a StalledParts,
    pub applied_index: u64,
    pub now_ms: u64,
}

/// Invariant: `ranks` has exactly the requests in `waiters`, and `prepared` exactly the footprints in `prepares`.
#[derive(Debug, Default)]
pub(super) struct HoldQueue {
    waiters: BTreeMap<Rank, Waiter>,
    ranks: BTreeMap<u64, Rank>,
    /// The Prepares in the log that are not applied yet, by their index.
    prepares: BTreeMap<u64, ((Age, AttemptId), Footprint)>,
    prepared: HoldIndex<(Age, AttemptId)>,
    pauses: BTreeMap<Age, ActivePause>,
    /// For each home, the last attempt for which a program has waited in vain. While that attempt has its holds, no
    /// program waits for the home.
    overdue: BTreeMap<GroupId, AttemptId>,
    /// The age of the youngest step or pause so far.
    youngest: Age,
    last_number: u64,
    /// Whether a waiter's verdict may have changed.
    is_changed: bool,
}

impl HoldQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.prepares.is_empty() && self.pauses.is_empty()
    }

    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    /// The place of a request that is no step: behind all that the queue has seen, unless it has the age of a pause.
    pub fn rank_of(&mut self, id: u64, age: Option<Age>) -> Rank {
        self.last_number += 1;
        let new = Rank {
            age: age.unwrap_or(self.youngest),
            leader: (GroupId(u64::MAX), 0),
            number: self.last_number,
        };
        self.ranks.get(&id).copied().unwrap_or(new)
    }

    /// The attempt for which a request waits.
    pub fn holder_for(&self, id: u64) -> Option<AttemptId> {
        Some(self.waiters.get(self.ranks.get(&id)?)?.holder?.0)
    }

    /// Whether a judged request would wait for a home that has probably stopped.
    pub fn is_hopeless(&self, waiter: &Waiter, now_ms: u64) -> bool {
        let home = |waiter: &Waiter| waiter.holder.map(|(holder, _)| holder.group);
        self.waiters
            .values()
            .find(|oldest| home(oldest) == home(waiter))
            .is_some_and(|oldest| oldest.is_stuck(now_ms))
    }

    /// Whether a new write would wait for a Prepare in the log, or for a pause.
    pub fn delays(&self, footprint: &Footprint) -> bool {
        !self.prepared.conflicts(footprint).is_empty()
            || self.pauses.values().any(|pause| pause.footprint.conflicts(footprint))
    }

    /// Judges a request, and notes the holder that it waits for.
    pub fn judge(&mut self, shard: ShardState<'_>, rank: Rank, waiter: &mut Waiter) -> Verdict {
        let (verdict, holder) = self.verdict(shard, rank, waiter);
        if waiter.holder.map(|(before, _)| before) != holder {
            waiter.holder = holder.map(|holder| (holder, shard.now_ms));
        }
        if let Some(holder) =
            holder.filter(|it| waiter.avoids_stalled && shard.stalled.has(*it, shard.now_ms))
        {
            return Verdict::Held(holder.group);
        }
        if let Some((holder, since_ms)) = waiter.holder.filter(|_| waiter.is_program) {
            if shard.now_ms >= since_ms + PROGRAM_WAIT_MS {
                self.overdue.insert(holder.group, holder);
            }
            if let Some(overdue) = self.overdue.get(&holder.group) {
                if shard.commits.parts().any(|(attempt, _, is_finished)| attempt == *overdue && !is_finished)
                {
                    return Verdict::Held(holder.group);
                }
                self.overdue.remove(&holder.group);
            }
        }
        verdict
    }

    fn verdict(&self, shard: ShardState<'_>, rank: Rank, waiter: &Waiter) -> (Verdict, Option<AttemptId>) {
        let Waiter { kind, footprint, gives_way, .. } = waiter;
        let mut holders = shard.commits.holders(footprint);
        match kind {
            // A Prepare that is not applied here has not voted yet, so the read precedes its transaction.
            WaiterKind::Read(_) => {
                let is_early =
                    self.pauses.get(&rank.age).is_some_and(|pause| shard.applied_index < pause.last_index);
                let is_passed = |holder| waiter.avoids_stalled && shard.stalled.has(holder, shard.now_ms);
                let holder = holders.iter().map(|(_, holder)| *holder).find(|holder| !is_passed(*holder));
                return (if is_early || holder.is_some() { Verdict::Wait } else { Verdict::Run }, holder);
            }
            WaiterKind::Prepare(own) if holders.contains(&(rank.age, *own)) => return (Verdict::Run, None),
            _ => holders.append(&mut self.prepared.conflicts(footprint)),
        }
        let holder = holders.first().copied();
        let is_ahead = |(other, ahead): (&Rank, &Waiter)| {
            other.is_older_than(rank) && !ahead.is_stuck(shard.now_ms) && ahead.footprint.conflicts(footprint)
        };
        // Other requests take no hold, so they delay no waiter that they pass.
        let keeps_order = matches!(kind, WaiterKind::Prepare(_) | WaiterKind::Restart);
        let meets_older = holder.is_some_and(|(age, holder)| Rank::of_step(age, holder).is_older_than(rank))
            || self.pauses.range(..=rank.age).any(|(_, pause)| pause.footprint.conflicts(footprint))
            || keeps_order && self.waiters.range(..rank).any(is_ahead);
        let verdict = match kind {
            _ if meets_older
                && *gives_way
                && !types::has_bug!(types::Planted::EveryoneWaits.is_planted()) =>
            {
                Verdict::Restart
            }
            _ if meets_older => Verdict::Wait,
            WaiterKind::Restart => Verdict::Restart,
            _ if holder.is_some() => Verdict::Wait,
            _ => Verdict::Run,
        };
        (verdict, holder.map(|(_, holder)| holder))
    }

    /// Lets a request wait. Returns an earlier copy of the same step, which loses its place.
    pub fn insert(&mut self, rank: Rank, waiter: Waiter) -> Option<u64> {
        self.youngest = self.youngest.max(rank.age);
        // Younger steps may now have to give way.
        self.is_changed |= self.waiters.range(rank..).next().is_some();
        self.ranks.insert(waiter.id, rank);
        let copy = self.waiters.insert(rank, waiter)?.id;
        self.ranks.remove(&copy);
        Some(copy)
    }

    /// Takes a request out of the queue, if it is there.
    pub fn remove(&mut self, id: u64) {
        if let Some(rank) = self.ranks.remove(&id) {
            self.waiters.remove(&rank);
            self.is_changed = true;
        }
    }

    /// The waiting Prepares of these attempts.
    pub fn prepares_of(&self, attempts: &[AttemptId]) -> Vec<u64> {
        let is_named =
            |waiter: &&Waiter| matches!(waiter.kind, WaiterKind::Prepare(own) if attempts.contains(&own));
        self.waiters.values().filter(is_named).map(|waiter| waiter.id).collect()
    }

    /// Judges all waiters anew, oldest first, and calls `wake` for each whose wait ends. Drops the requests that have ended.
    pub fn wake(
        &mut self,
        shard: ShardState<'_>,
        is_open: impl Fn(u64) -> bool,
        mut wake: impl FnMut(&Waiter, Verdict),
    ) {
        if !std::mem::take(&mut self.is_changed) {
            return;
        }
        for (rank, mut waiter) in std::mem::take(&mut self.waiters) {
            let mut stays = is_open(waiter.id);
            if stays && !waiter.is_woken {
                let verdict = self.judge(shard, rank, &mut waiter);
                (waiter.is_woken, stays) =
                    (verdict == Verdict::Run, matches!(verdict, Verdict::Run | Verdict::Wait));
                if verdict != Verdict::Wait {
                    wake(&waiter, verdict);
                }
            }
            if stays {
                self.waiters.insert(rank, waiter);
            } else {
                self.ranks.remove(&waiter.id);
            }
        }
        debug_assert_eq!(self.ranks.len(), self.waiters.len());
    }

    /// Notes that a Prepare is about to get this index.
    pub fn propose(&mut self, index: u64, holder: (Age, AttemptId), footprint: Footprint) {
        self.youngest = self.youngest.max(holder.0);
        self.prepared.insert(holder, &footprint);
        let earlier = self.prepares.insert(index, (holder, footprint));
        debug_assert!(earlier.is_none(), "the Prepares of a failed proposal are dropped");
        self.is_changed = true;
    }

    /// Drops the Prepares that are applied, or did not enter the log.
    pub fn follow_log(&mut self, applied_index: u64, last_index: u64) {
        for (_, (holder, footprint)) in self.prepares.extract_if(..=applied_index, |_, _| true) {
            self.prepared.remove(holder, &footprint);
        }
        for (holder, footprint) in self.prepares.split_off(&(last_index + 1)).into_values() {
            self.prepared.remove(holder, &footprint);
        }
        self.is_changed = true;
    }

    /// Begins, renews or shortens a pause.
    pub fn pause(&mut self, age: Age, footprint: Footprint, until_ms: u64, last_index: u64) {
        self.youngest = self.youngest.max(age);
        let last_index = self.pauses.get(&age).map_or(last_index, |pause| pause.last_index);
        self.pauses.insert(age, ActivePause { footprint, until_ms, last_index });
    }

    /// Ends the pauses whose time is over. Waiters may also have reached their deadlines, or be stuck by now.
    pub fn follow_time(&mut self, now_ms: u64) {
        self.pauses.retain(|_, pause| now_ms < pause.until_ms);
        self.is_changed = true;
    }

    /// The requests that are in no other queue of the group.
    pub fn into_requests(self) -> impl Iterator<Item = u64> {
        self.waiters.into_values().filter(|waiter| !waiter.is_woken).map(|waiter| waiter.id)
    }
}
