//! Turns for the conflicting transaction functions of one client. They only save commits that would fail: the compares
//! of a commit keep it correct without a turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};

use super::range::Bounds;
use crate::client::lock;

/// Longest time for which a turn blocks others. Its function may be slow, or wait for another function.
const TURN_MAX: Duration = Duration::from_secs(2);
/// Most concurrent requests of the functions.
const REQUESTS_MAX: usize = 32;
/// Most concurrent first reads of keys that functions already wait for. Such runs will probably be repeated.
const CONTENDED_MAX: usize = 2;

pub(super) type KeyFilter<'a> = &'a (dyn Fn(&[u8]) -> bool + Sync);

/// The reads and writes of a run.
#[derive(Debug)]
pub(super) struct Footprint {
    pub reads: BTreeSet<Bytes>,
    pub ranges: Vec<Bounds>,
    pub writes: Vec<Bytes>,
}

impl Footprint {
    fn conflicts(&self, other: &Footprint) -> bool {
        self.reads_any(&other.writes) || other.reads_any(&self.writes)
    }

    fn reads_any(&self, keys: &[Bytes]) -> bool {
        keys.iter().any(|key| self.reads.contains(key) || self.ranges.iter().any(|range| range.contains(key)))
    }
}

/// The turns in one keyspace. A turn begins once it conflicts with no holder, nor with the oldest waiter.
#[derive(Debug)]
pub(crate) struct Turns {
    pub(super) requests: Semaphore,
    /// A call's first request needs this slot too, so that a burst of new calls cannot delay the running calls.
    newcomers: Semaphore,
    contended: Semaphore,
    queue: Mutex<TurnQueue>,
}

impl Default for Turns {
    fn default() -> Turns {
        let [requests, newcomers, contended] =
            [REQUESTS_MAX, REQUESTS_MAX, CONTENDED_MAX].map(Semaphore::new);
        Turns { requests, newcomers, contended, queue: Mutex::default() }
    }
}

impl Turns {
    /// Waits for the further slot of a first request, which reads the keys that `reads` selects.
    pub(super) async fn admit_newcomer(&self, reads: KeyFilter<'_>) -> Option<SemaphorePermit<'_>> {
        let slot = self.newcomers.acquire().await;
        if !lock(&self.queue)
            .waiters
            .values()
            .flat_map(|waiter| &waiter.footprint.writes)
            .any(|key| reads(key))
        {
            return slot.ok();
        }
        drop(slot);
        self.contended.acquire().await.ok()
    }
}

/// Holders and waiters by their numbers, which rise.
#[derive(Debug, Default)]
struct TurnQueue {
    last_number: u64,
    /// Each footprint with the time at which its turn lapses.
    holders: BTreeMap<u64, (Footprint, Instant)>,
    waiters: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    footprint: Footprint,
    /// A conflicting turn that comes first.
    blocker: u64,
    begun: Arc<Notify>,
}

impl TurnQueue {
    /// Ends the lapsed turns, and returns the time at which the next turn lapses.
    fn lapse(&mut self) -> Option<Instant> {
        let (now, before) = (Instant::now(), self.holders.len());
        self.holders.retain(|_, (_, end)| *end > now);
        if self.holders.len() < before {
            self.advance();
        }
        self.holders.values().map(|(_, end)| *end).min()
    }

    fn advance(&mut self) {
        let unblocked = self.waiters.iter().filter(|(_, waiter)| !self.holders.contains_key(&waiter.blocker));
        for number in unblocked.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.try_to_begin(number);
        }
    }

    fn try_to_begin(&mut self, number: u64) {
        let own = &self.waiters[&number].footprint;
        let holders = self.holders.iter().map(|(number, (footprint, _))| (*number, footprint));
        let oldest = self.waiters.first_key_value().map(|(number, waiter)| (*number, &waiter.footprint));
        let blocker =
            holders.chain(oldest).find(|(other, footprint)| *other != number && footprint.conflicts(own));
        if let Some((blocker, _)) = blocker {
            self.waiters.entry(number).and_modify(|waiter| waiter.blocker = blocker);
        } else if let Some(waiter) = self.waiters.remove(&number) {
            self.holders.insert(number, (waiter.footprint, Instant::now() + TURN_MAX));
            waiter.begun.notify_one();
        }
    }
}

/// A function's place among the holders or the waiters, until it is dropped.
#[derive(Debug)]
pub(super) struct Turn {
    turns: Arc<Turns>,
    number: u64,
    begun: Arc<Notify>,
    /// Whether the turn began without a wait.
    pub was_free: bool,
}

impl Turn {
    pub fn request(turns: &Arc<Turns>, footprint: Footprint) -> Turn {
        let mut queue = lock(&turns.queue);
        queue.lapse();
        queue.last_number += 1;
        let (number, begun) = (queue.last_number, Arc::new(Notify::new()));
        queue.waiters.insert(number, Waiter { footprint, blocker: number, begun: Arc::clone(&begun) });
        queue.try_to_begin(number);
        Turn { turns: Arc::clone(turns), number, begun, was_free: queue.holders.contains_key(&number) }
    }

    /// Whether the turn begins before this time.
    pub async fn wait(&self, until: Instant) -> bool {
        while Instant::now() < until {
            let next_lapse = lock(&self.turns.queue).lapse().unwrap_or(until);
            if timeout_at(next_lapse.min(until), self.begun.notified()).await.is_ok() {
                return true;
            }
        }
        false
    }

    pub fn update(&self, footprint: Footprint) {
        lock(&self.turns.queue).holders.entry(self.number).and_modify(|holder| holder.0 = footprint);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = lock(&self.turns.queue);
        let is_oldest = queue.waiters.keys().next() == Some(&self.number);
        queue.waiters.remove(&self.number);
        if queue.holders.remove(&self.number).is_some() || is_oldest {
            queue.advance();
        }
    }
}
