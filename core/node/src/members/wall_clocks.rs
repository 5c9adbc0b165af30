//! The wall clocks of the other members, and the time on which a majority agrees.
//!
//! Guarantee G-WALL: while a majority of the members agree with each other that this node's wall clock is wrong, the
//! node uses their time. One wrong clock therefore expires no key early, and is stored in no expiry time or timestamp.
//!
//! Heartbeats carry the sender's wall clock. A reading counts only if its round trip was short, so a slow link does not
//! look like a wrong clock. Readings advance with this node's monotonic clock. A jump of this node's wall clock is
//! therefore noticed at once, also during a partition.

use std::collections::BTreeMap;

use serde::Serialize;
use types::{NodeId, Now, Topology};
use wire::message::NodeHeartbeat;

use crate::api::NodeConfig;

/// Largest difference between clocks that agree, in milliseconds.
const TOLERANCE_MS: u64 = 1_000;
/// The tolerance grows by one part in this many of a reading's age, because monotonic clocks drift.
const DRIFT: u64 = 16;
/// Longest round trip behind a reading, in milliseconds. The reading is wrong by at most half of it.
const ROUND_TRIP_MS_MAX: u64 = 500;
/// Longest wait for the peers' readings after a start, in milliseconds.
const FIRST_READINGS_MS: u64 = 3_000;

/// The wall clock of a peer, compared with this node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct PeerClock {
    /// The peer.
    pub node: NodeId,
    /// Lead of the peer's clock, in milliseconds; negative if the peer's clock is behind.
    pub ahead_ms: i64,
    /// Whether the difference exceeds the error of the measurement.
    pub disagrees: bool,
}

/// This node's wall clock, compared with the clocks of its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClockStatus {
    /// Time that the node adds to its wall clock, in milliseconds. It is 0 unless a majority disagrees with the clock.
    pub correction_ms: i64,
    /// The peers whose clocks were measured.
    pub peers: Vec<PeerClock>,
}

/// The times between which the time of day lies, unless a majority of the wall clocks is wrong.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallBounds {
    /// A majority of the clocks has reached this time.
    pub earliest_ms: u64,
    /// A majority of the clocks has not passed this time.
    pub latest_ms: u64,
    /// This node's monotonic clock.
    at_ms: u64,
}

impl WallBounds {
    /// The bounds at a later time of this node's monotonic clock.
    pub fn at(self, mono_ms: u64) -> WallBounds {
        let age_ms = mono_ms.saturating_sub(self.at_ms);
        WallBounds {
            earliest_ms: self.earliest_ms.saturating_add(age_ms - age_ms.div_ceil(DRIFT)),
            latest_ms: self.latest_ms.saturating_add(age_ms + age_ms.div_ceil(DRIFT)),
            at_ms: mono_ms,
        }
    }

    /// Whether a majority of the clocks agrees.
    pub fn are_close(self) -> bool {
        self.latest_ms.saturating_sub(self.earliest_ms) <= TOLERANCE_MS
    }
}

/// A peer's wall clock at a time of this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    wall_ms: u64,
    at_ms: u64,
    /// Largest error of the measurement.
    error_ms: u64,
}

impl Reading {
    fn bounds(self, now: Now) -> WallBounds {
        let Reading { wall_ms, at_ms, error_ms } = self;
        let (earliest_ms, latest_ms) = (wall_ms.saturating_sub(error_ms), wall_ms.saturating_add(error_ms));
        WallBounds { earliest_ms, latest_ms, at_ms }.at(now.mono_ms)
    }

    fn wall_ms(self, now: Now) -> u64 {
        self.wall_ms.saturating_add(now.mono_ms.saturating_sub(self.at_ms))
    }

    fn agrees(self, now: Now, wall_ms: u64) -> bool {
        self.wall_ms(now).abs_diff(wall_ms) <= TOLERANCE_MS + now.mono_ms.saturating_sub(self.at_ms) / DRIFT
    }
}

/// The last readings of the peers' wall clocks.
#[derive(Debug)]
pub(crate) struct WallClocks {
    started_ms: u64,
    readings: BTreeMap<NodeId, Reading>,
    /// Each peer's monotonic time in its last heartbeat, and the arrival of that heartbeat.
    echoes: BTreeMap<NodeId, (u64, u64)>,
    /// A buffer, which saves an allocation in each tick.
    spare_bounds: Vec<WallBounds>,
}

/// Number of the nodes whose clocks count. A distant standby side must not take their majority away.
fn primary_size(topology: &Topology) -> usize {
    topology.node_ids().filter(|node| !topology.is_standby(*node)).count()
}

impl WallClocks {
    pub fn new(now: Now) -> WallClocks {
        WallClocks {
            started_ms: now.mono_ms,
            readings: BTreeMap::new(),
            echoes: BTreeMap::new(),
            spare_bounds: Vec::new(),
        }
    }

    /// Adds this node's clocks to a heartbeat. `own` must be uncorrected, or errors would confirm each other.
    pub fn add_to(&self, heartbeat: NodeHeartbeat, own: Now, to: NodeId) -> NodeHeartbeat {
        let echo = |(theirs_ms, came_ms): &(u64, u64)| {
            theirs_ms.saturating_add(own.mono_ms.saturating_sub(*came_ms))
        };
        let echo_mono_ms = self.echoes.get(&to).map(echo);
        NodeHeartbeat { wall_ms: own.wall_ms, mono_ms: own.mono_ms, echo_mono_ms, ..heartbeat }
    }

    pub fn on_heartbeat(&mut self, now: Now, from: NodeId, heartbeat: &NodeHeartbeat) {
        self.echoes.insert(from, (heartbeat.mono_ms, now.mono_ms));
        // With drift, the echo of a short round trip can be slightly in the future.
        let is_prompt = |echo_ms: &u64| echo_ms.abs_diff(now.mono_ms) <= ROUND_TRIP_MS_MAX;
        if let Some(echo_ms) = heartbeat.echo_mono_ms.filter(is_prompt) {
            let wall_ms = heartbeat.wall_ms.saturating_add(now.mono_ms.saturating_sub(echo_ms) / 2);
            let error_ms = echo_ms.abs_diff(now.mono_ms).div_ceil(2);
            self.readings.insert(from, Reading { wall_ms, at_ms: now.mono_ms, error_ms });
        }
    }

    /// Forgets a removed peer.
    pub fn forget(&mut self, peer: NodeId) {
        self.readings.remove(&peer);
        self.echoes.remove(&peer);
    }

    /// The time that the node uses: its own, or the time of a majority that disagrees with it.
    pub fn corrected(&self, own: Now, _config: &NodeConfig, topology: &Topology) -> Now {
        types::planted!(if _config.has_bug(types::Planted::WrongClockTrusted) {
            return own;
        });
        let others = || {
            let differing = self.readings.iter().filter(|(_, reading)| !reading.agrees(own, own.wall_ms));
            differing.filter(|(node, _)| !topology.is_standby(**node)).map(|(_, reading)| reading)
        };
        let has_majority = |candidate: &&Reading| {
            let agreeing = others().filter(|reading| reading.agrees(own, candidate.wall_ms(own)));
            agreeing.count() > primary_size(topology) / 2
        };
        let newest = others().filter(has_majority).max_by_key(|reading| reading.at_ms);
        newest.map_or(own, |reading| Now { wall_ms: reading.wall_ms(own), ..own })
    }

    /// The bounds of the time of day; `None` until a majority of the clocks is measured.
    pub fn bounds(&mut self, now: Now, config: &NodeConfig, topology: &Topology) -> Option<WallBounds> {
        let own = Reading { wall_ms: now.wall_ms, at_ms: now.mono_ms, error_ms: 0 };
        types::planted!(if config.has_bug(types::Planted::WrongClockTrusted) {
            return Some(own.bounds(now));
        });
        let reading = |node| if node == config.node { Some(own) } else { self.readings.get(&node).copied() };
        let readings = topology.node_ids().filter(|node| !topology.is_standby(*node)).filter_map(reading);
        let (all, minority) = (&mut self.spare_bounds, primary_size(topology) / 2);
        all.clear();
        all.extend(readings.map(|reading| reading.bounds(now)));
        let reached = all.len().checked_sub(minority + 1)?;
        let earliest_ms = all.select_nth_unstable_by_key(reached, |one| one.earliest_ms).1.earliest_ms;
        let latest_ms = all.select_nth_unstable_by_key(minority, |one| one.latest_ms).1.latest_ms;
        Some(WallBounds { earliest_ms, latest_ms, at_ms: now.mono_ms })
    }

    /// Whether every peer's clock was measured, or the node has waited long enough for that since its start.
    pub fn are_compared(&self, now: Now, topology: &Topology) -> bool {
        let measured = || self.readings.keys().filter(|node| !topology.is_standby(**node)).count();
        now.mono_ms >= self.started_ms + FIRST_READINGS_MS || measured() + 1 >= primary_size(topology)
    }

    pub fn status(&self, own: Now, config: &NodeConfig, topology: &Topology) -> ClockStatus {
        let ahead_ms = |wall_ms: u64| wall_ms.wrapping_sub(own.wall_ms).cast_signed();
        let peer = |(node, reading): (&NodeId, &Reading)| PeerClock {
            node: *node,
            ahead_ms: ahead_ms(reading.wall_ms(own)),
            disagrees: !reading.agrees(own, own.wall_ms),
        };
        let correction_ms = ahead_ms(self.corrected(own, config, topology).wall_ms);
        ClockStatus { correction_ms, peers: self.readings.iter().map(peer).collect() }
    }
}
