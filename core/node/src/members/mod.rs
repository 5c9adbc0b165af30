//! The other members of the cluster, as this node knows them: their disks, and whether they can be reached.

pub mod leader_lists;
pub mod reports;
pub mod roster;
mod stops;
pub mod suspicion;
pub mod wall_clocks;

use std::collections::BTreeSet;

use types::{GroupId, NodeId, Now, Timing, Topology};
use wire::{PeerBody, leaders::LedGroup, message::NodeHeartbeat};

use crate::{api::NodeConfig, outbox::Outbox};
use leader_lists::LeaderLists;
use stops::Stops;
use suspicion::{PeerStatus, Suspicion};
use wall_clocks::WallBounds;

/// Members that can be reached.
#[derive(Debug)]
pub(crate) struct Peers {
    suspicion: Suspicion,
    /// Members whose connection was lost and that have not been heard since.
    unreachable: BTreeSet<NodeId>,
    stops: Stops,
    lists: LeaderLists,
    /// The members' time of day at the last tick.
    wall_bounds: Option<WallBounds>,
}

impl Peers {
    pub fn new(timing: &Timing) -> Peers {
        Peers {
            suspicion: Suspicion::new(timing),
            unreachable: BTreeSet::new(),
            stops: Stops::default(),
            lists: LeaderLists::new(timing),
            wall_bounds: None,
        }
    }

    pub fn on_tick(&mut self, now: Now) {
        self.suspicion.on_tick(now);
        self.lists.on_tick();
    }

    pub fn set_wall_bounds(&mut self, bounds: Option<WallBounds>) {
        self.wall_bounds = bounds;
    }

    /// The bounds of the time of day; `None` until a majority of the members' clocks is measured.
    pub fn wall_bounds(&self, now: Now) -> Option<WallBounds> {
        self.wall_bounds.map(|bounds| bounds.at(now.mono_ms))
    }

    pub fn leader_lists(&self) -> &LeaderLists {
        &self.lists
    }

    /// Replaces the list of the groups that this node leads.
    pub fn list_leaderships(&mut self, groups: Vec<LedGroup>) {
        if self.lists.set_own(groups) {
            self.hasten_heartbeats();
        }
    }

    /// The groups whose listed leader or term may have changed since the last call.
    pub fn take_leader_changes(&mut self) -> Vec<GroupId> {
        self.lists.take_changed_groups()
    }

    /// The peers that have lost a leadership since the last call, or whose contact with this node has changed.
    pub fn take_changed_peers(&mut self) -> BTreeSet<NodeId> {
        self.lists.take_changed_peers()
    }

    /// Typical time of a sync of a peer's log, in microseconds; `None` when the peer wrote little.
    pub fn log_sync_us(&self, now: Now, peer: NodeId) -> Option<u64> {
        self.suspicion.status(now, peer).log_sync_us
    }

    /// Notes a message from a peer. Returns whether it is the first since the start, or since a lost connection.
    pub fn on_message(&mut self, now: Now, _config: &NodeConfig, from: NodeId) -> bool {
        let is_back = self.unreachable.remove(&from) || !self.suspicion.has_heard(from);
        if is_back {
            self.suspicion.on_back(from);
        }
        types::planted!(if _config.has_bug(types::Planted::SuspicionStays)
            && self.suspicion.suspects(now, from)
        {
            return is_back;
        });
        self.suspicion.on_message(now, from);
        is_back
    }

    pub fn on_heartbeat(&mut self, now: Now, from: NodeId, heartbeat: &NodeHeartbeat) {
        self.lists.on_heartbeat(now, from, heartbeat);
        self.suspicion.on_heartbeat(from, heartbeat.log_sync_us);
        self.stops.on_heartbeat(from, heartbeat);
    }

    /// Notes that the connection to a peer was lost.
    pub fn on_down(&mut self, peer: NodeId) {
        self.unreachable.insert(peer);
        self.stops.on_down(peer);
        if !types::has_bug!(types::Planted::SleepsAfterLeaderRestart.is_planted()) {
            self.lists.drop_list(peer);
        }
    }

    /// Forgets a removed peer, whose number another node may get.
    pub fn forget(&mut self, peer: NodeId) {
        self.unreachable.remove(&peer);
        self.suspicion.forget(peer);
        self.lists.forget(peer);
    }

    /// Notifies all peers that this node is about to stop.
    pub fn announce_stop(&mut self) {
        self.stops.begin();
        self.hasten_heartbeats();
    }

    /// Whether this node has announced its stop.
    pub fn is_stop_announced(&self) -> bool {
        self.stops.has_begun()
    }

    /// Notifies each stopping peer whether this node still needs it.
    pub fn release_stopping(&mut self, needs: impl Fn(NodeId, &LeaderLists) -> bool) {
        let needs = |peer| needs(peer, &self.lists);
        self.stops.release(needs).into_iter().for_each(|peer| self.suspicion.on_back(peer));
    }

    /// Whether all peers that keep running have released this node.
    pub fn have_released(&self, now: Now, config: &NodeConfig, topology: &Topology) -> bool {
        types::planted!(if config.has_bug(types::Planted::StopsUnreleased) {
            return true;
        });
        topology
            .peers_of(config.node)
            .all(|peer| !self.keeps_running(now, peer) || self.stops.is_released_by(peer))
    }

    /// Whether a peer has sent a message since this node started, and still seems reachable.
    pub fn is_in_touch(&self, now: Now, peer: NodeId) -> bool {
        self.has_heard(peer) && self.seems_there(now, peer)
    }

    /// Whether a peer seems reachable, and is not about to stop.
    pub fn keeps_running(&self, now: Now, peer: NodeId) -> bool {
        self.is_in_touch(now, peer) && !self.stops.is_stopping(peer)
    }

    /// Makes a heartbeat to every peer due, because its content changed.
    pub fn hasten_heartbeats(&mut self) {
        self.suspicion.owe_all();
    }

    /// The time of the next heartbeat to each of these peers.
    pub fn heartbeats_due_ms(&self, peers: impl Iterator<Item = NodeId>) -> impl Iterator<Item = u64> {
        peers.map(|peer| self.suspicion.heartbeat_due_ms(peer))
    }

    /// Whether a heartbeat to one of these peers is due. All other messages of this poll must be in `out`, since they can
    /// replace a heartbeat that has no leader list.
    pub fn owes_heartbeats(&mut self, now: Now, peers: impl Iterator<Item = NodeId>, out: &Outbox) -> bool {
        if !self.lists.has_own() {
            out.receivers().for_each(|peer| self.suspicion.on_said(now, peer));
        }
        self.heartbeats_due_ms(peers).any(|due_ms| due_ms <= now.mono_ms)
    }

    /// Sends the heartbeats that are due.
    pub fn send_heartbeats(
        &mut self,
        now: Now,
        peers: impl Iterator<Item = NodeId>,
        heartbeat: impl Fn(NodeId) -> NodeHeartbeat,
        out: &mut Outbox,
    ) {
        for peer in peers {
            if self.suspicion.owes_heartbeat(now, peer) {
                let heartbeat = NodeHeartbeat { leaders: self.lists.for_heartbeat(peer), ..heartbeat(peer) };
                out.send(GroupId::META, peer, PeerBody::NodeHeartbeat(self.stops.add_to(heartbeat, peer)));
            }
        }
    }

    /// Whether a peer sent a message since this node started.
    pub fn has_heard(&self, peer: NodeId) -> bool {
        self.suspicion.has_heard(peer)
    }

    pub fn has_heard_within(&self, now: Now, peer: NodeId, within_ms: u64) -> bool {
        self.suspicion.has_heard_within(now, peer, within_ms)
    }

    /// Whether the connection to a peer was lost, and the peer has not been heard since.
    pub fn is_down(&self, peer: NodeId) -> bool {
        self.unreachable.contains(&peer)
    }

    pub fn is_any_down(&self) -> bool {
        !self.unreachable.is_empty()
    }

    /// Other members, as this node hears them.
    pub fn status(&self, now: Now, peers: impl Iterator<Item = NodeId>) -> Vec<PeerStatus> {
        peers.map(|peer| self.suspicion.status(now, peer)).collect()
    }

    /// Whether a peer seems reachable, so that requests may be sent to it now. Otherwise they wait for a message from
    /// the peer, or for another node. This avoids an unknown outcome for a write that could still be carried out
    /// elsewhere.
    pub fn seems_there(&self, now: Now, peer: NodeId) -> bool {
        !self.unreachable.contains(&peer) && !self.suspicion.suspects(now, peer)
    }
}
