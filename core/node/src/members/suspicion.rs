//! Failure detector for each peer: phi accrual (Hayashibara, Défago, Yared and Katayama, "The φ accrual failure
//! detector", SRDS 2004).
//!
//! Every node sends something to every other at least once per heartbeat interval: a heartbeat, if there is nothing
//! else. Phi measures how unusual a peer's silence is, given the intervals between its messages: at phi 3, a living
//! peer is silent for so long once in a thousand times.
//!
//! Guarantee G-SUSPICION: a peer that falls silent is suspected. The more regular its messages were, the sooner it is
//! suspected. One message from the peer ends the suspicion.
//!
//! A suspicion is a guess. It is shown in the status, and requests are not forwarded to a suspected leader: they wait
//! for a message from it, or for the next leader. Elections ignore suspicions, since consensus has its own timeouts.

use std::collections::{BTreeMap, VecDeque};

use serde::{Serialize, Serializer};
use types::{NodeId, Now, Timing};

/// Intervals that are remembered of each peer: 4 seconds at the default speed.
const INTERVALS_MAX: usize = 64;
/// Fewest intervals from which phi is computed.
const INTERVALS_MIN: usize = 8;
/// Longest counted interval, in heartbeats, so that an outage does not distort the mean.
const HEARTBEATS_MAX: u64 = 10;
/// Longest interval between heartbeats, in milliseconds. They also report the speed of the sender's log.
const HEARTBEAT_EVERY_MS: u64 = 1_000;
/// Phi from which a peer is suspected: a living peer is silent for so long once in 100 million times.
const SUSPECTED_FROM: Phi = Phi(800);
/// Phi of silences that are longer than the mean interval by 0, ½, 1, 1½ … standard deviations: the negative decimal
/// logarithm of the normal distribution's tail. The values are integers, so that every machine computes the same
/// result.
const PHI_BY_HALF_DEVIATIONS: [u64; 17] =
    [30, 51, 80, 118, 164, 221, 287, 363, 450, 547, 654, 772, 901, 1040, 1189, 1350, 1521];

/// Suspicion level of a silence, in hundredths; shown as a decimal number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Phi(pub u64);

impl Phi {
    /// The level as it is shown.
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / 100.0
    }
}

impl Serialize for Phi {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.as_f64())
    }
}

/// A peer as this node hears it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PeerStatus {
    /// The peer.
    pub node: NodeId,
    /// Time since its last message, without the time in which this node was paused. `None`: no message came since
    /// this node started.
    pub silent_ms: Option<u64>,
    /// Suspicion level of that silence. `None` after too few messages to tell.
    pub phi: Option<Phi>,
    /// Whether it seems to have failed.
    pub suspected: bool,
    /// Typical time of its log's syncs, in microseconds, by its last heartbeat; `None` when it wrote little.
    pub log_sync_us: Option<u64>,
}

/// Invariant: `total_ms` is the sum of `intervals_ms`, of which there are [`INTERVALS_MAX`] at most.
#[derive(Clone, Debug)]
struct ArrivalHistory {
    /// Time of the peer's last message.
    last_ms: u64,
    /// Time up to which the intervals include its messages.
    noted_ms: u64,
    intervals_ms: VecDeque<u64>,
    total_ms: u64,
    log_sync_us: Option<u64>,
}

/// Failure detectors of all peers, and the heartbeats that this node owes them.
#[derive(Clone, Debug)]
pub struct Suspicion {
    heartbeat_ms: u64,
    ticked_ms: Option<u64>,
    heard: BTreeMap<NodeId, ArrivalHistory>,
    /// Times of this node's last message and last heartbeat to each peer.
    said_ms: BTreeMap<NodeId, (u64, Option<u64>)>,
}

impl Suspicion {
    /// Detectors that have heard no peer yet.
    pub fn new(timing: &Timing) -> Suspicion {
        let heartbeat_ms = (timing.tick_ms * timing.heartbeat_ticks).max(1);
        Suspicion { heartbeat_ms, ticked_ms: None, heard: BTreeMap::new(), said_ms: BTreeMap::new() }
    }

    /// Notes a tick. A long gap since the last tick means that this node was paused, which is not a peer's silence.
    pub fn on_tick(&mut self, now: Now) {
        let before_ms = self.ticked_ms.replace(now.mono_ms).unwrap_or(now.mono_ms);
        let paused_ms = now.mono_ms.saturating_sub(before_ms);
        if paused_ms > self.heartbeat_ms {
            for heard in self.heard.values_mut() {
                heard.last_ms = (heard.last_ms + paused_ms).min(now.mono_ms);
                heard.noted_ms = (heard.noted_ms + paused_ms).min(now.mono_ms);
            }
        }
    }

    /// Notes a message to a peer.
    pub fn on_said(&mut self, now: Now, to: NodeId) {
        self.said_ms.entry(to).or_default().0 = now.mono_ms;
    }

    /// The time from which a peer is owed a heartbeat: it was sent nothing for a heartbeat interval, or no heartbeat for
    /// a second.
    pub fn heartbeat_due_ms(&self, to: NodeId) -> u64 {
        match self.said_ms.get(&to) {
            Some((said_ms, Some(heartbeat_at_ms))) => {
                (said_ms + self.heartbeat_ms).min(heartbeat_at_ms + HEARTBEAT_EVERY_MS)
            }
            _ => 0,
        }
    }

    /// Whether a peer is owed a heartbeat. If so, the heartbeat counts as sent.
    pub fn owes_heartbeat(&mut self, now: Now, to: NodeId) -> bool {
        let owes = now.mono_ms >= self.heartbeat_due_ms(to);
        if owes {
            self.said_ms.insert(to, (now.mono_ms, Some(now.mono_ms)));
        }
        owes
    }

    /// Records the typical sync time of a peer's log from its heartbeat; 0 when the peer does not know it.
    pub fn on_heartbeat(&mut self, from: NodeId, log_sync_us: u64) {
        if let Some(heard) = self.heard.get_mut(&from) {
            heard.log_sync_us = (log_sync_us > 0).then_some(log_sync_us);
        }
    }

    /// Notes that a peer is heard for the first time, or again. Messages sent to it meanwhile may be lost, so it is
    /// owed a heartbeat.
    pub fn on_back(&mut self, from: NodeId) {
        self.said_ms.remove(&from);
    }

    /// Makes a heartbeat to every peer due.
    pub fn owe_all(&mut self) {
        self.said_ms.clear();
    }

    /// Forgets a removed peer.
    pub fn forget(&mut self, peer: NodeId) {
        self.heard.remove(&peer);
        self.said_ms.remove(&peer);
    }

    /// Notes a message from a peer. Messages within one heartbeat count once, so load does not change the intervals.
    pub fn on_message(&mut self, now: Now, from: NodeId) {
        let new = || ArrivalHistory {
            last_ms: now.mono_ms,
            noted_ms: now.mono_ms,
            intervals_ms: VecDeque::new(),
            total_ms: 0,
            log_sync_us: None,
        };
        let heard = self.heard.entry(from).or_insert_with(new);
        heard.last_ms = now.mono_ms;
        let interval_ms = now.mono_ms - heard.noted_ms;
        if interval_ms >= self.heartbeat_ms {
            heard.noted_ms = now.mono_ms;
            heard.note(interval_ms.min(HEARTBEATS_MAX * self.heartbeat_ms));
        }
    }

    /// Whether a peer sent a message since this node started.
    pub fn has_heard(&self, peer: NodeId) -> bool {
        self.heard.contains_key(&peer)
    }

    /// Whether a peer sent a message in the last `within_ms`.
    pub fn has_heard_within(&self, now: Now, peer: NodeId, within_ms: u64) -> bool {
        self.heard.get(&peer).is_some_and(|heard| now.mono_ms.saturating_sub(heard.last_ms) <= within_ms)
    }

    /// Whether a peer seems to have failed.
    pub fn suspects(&self, now: Now, peer: NodeId) -> bool {
        self.phi(now, peer).is_some_and(|phi| phi >= SUSPECTED_FROM)
    }

    /// Suspicion level of a peer's silence; `None` after too few messages to tell.
    pub fn phi(&self, now: Now, peer: NodeId) -> Option<Phi> {
        let heard = self.heard.get(&peer)?;
        heard.phi(now.mono_ms.saturating_sub(heard.last_ms), self.heartbeat_ms / 2)
    }

    /// Status of a peer.
    pub fn status(&self, now: Now, peer: NodeId) -> PeerStatus {
        PeerStatus {
            node: peer,
            silent_ms: self.heard.get(&peer).map(|heard| now.mono_ms.saturating_sub(heard.last_ms)),
            phi: self.phi(now, peer),
            suspected: self.suspects(now, peer),
            log_sync_us: self.heard.get(&peer).and_then(|heard| heard.log_sync_us),
        }
    }
}

impl ArrivalHistory {
    fn note(&mut self, interval_ms: u64) {
        self.intervals_ms.push_back(interval_ms);
        self.total_ms += interval_ms;
        if self.intervals_ms.len() > INTERVALS_MAX {
            self.total_ms -= self.intervals_ms.pop_front().expect("it has more than the most");
        }
    }

    /// Phi of a silence. The deviation counts as at least `deviation_ms_min`: a machine that is busy for a moment has
    /// not failed.
    fn phi(&self, silent_ms: u64, deviation_ms_min: u64) -> Option<Phi> {
        if self.intervals_ms.len() < INTERVALS_MIN {
            return None;
        }
        let count = self.intervals_ms.len() as u64;
        let mean_ms = self.total_ms / count;
        let Some(beyond_ms) = silent_ms.checked_sub(mean_ms) else { return Some(Phi::default()) };
        let squares: u64 =
            self.intervals_ms.iter().map(|interval_ms| interval_ms.abs_diff(mean_ms).pow(2)).sum();
        let deviation_ms = (squares / count).isqrt().max(deviation_ms_min).max(1);
        let (step, part) = (2 * beyond_ms / deviation_ms, 2 * beyond_ms % deviation_ms);
        let [.., most] = PHI_BY_HALF_DEVIATIONS;
        let at = |step: u64| PHI_BY_HALF_DEVIATIONS.get(step as usize).copied().unwrap_or(most);
        Some(Phi(at(step) + (at(step + 1) - at(step)) * part / deviation_ms))
    }
}
