//! Faults of the network: of links between nodes, and of links between clients and nodes.

use scenario::Fault;
use types::NodeId;

use crate::{
    machine::network::LostDirection,
    world::{
        World,
        event::{Event, Recovery},
        plan::{MS, NetworkPlan, SECOND},
    },
};

/// Directed links: pairs of sender and receiver.
pub(crate) type Links = Vec<(NodeId, NodeId)>;

impl World {
    /// Injects a fault into the network. Returns whether the fault was possible.
    pub(super) fn harm_network(&mut self, kind: Fault, node: NodeId) -> bool {
        let nodes = self.machines();
        match kind {
            Fault::Split => {
                let side: Vec<bool> = self.hosts.iter().map(|_| self.dice.chance(500)).collect();
                self.block(|from, to| side[from.0 as usize] != side[to.0 as usize])
            }
            Fault::SplitInThree => {
                let order = self.any_order();
                let side = |node: NodeId| order[node.0 as usize].div_ceil(2);
                self.block(|from, to| side(from) != side(to))
            }
            Fault::MajorityRing => {
                let order = self.any_order();
                self.block(|from, to| !ring_hears(&order, from, to))
            }
            Fault::Bridge => self.bridge(self.plan.lasting_us.unwrap_or(SECOND)).is_some(),
            Fault::Partial => {
                let cut: Vec<bool> = (0..nodes * nodes).map(|_| self.dice.chance(400)).collect();
                self.block(|from, to| cut[(from.min(to).0 * nodes + from.max(to).0) as usize])
            }
            Fault::OneWay => {
                let deaf = self.dice.chance(500);
                self.block(|from, to| if deaf { to == node } else { from == node })
            }
            Fault::IsolateLeader => {
                let leader = self.any_leader().unwrap_or(node);
                self.block(|from, to| from == leader || to == leader)
            }
            Fault::LostLink => {
                let leader = self.any_leader().unwrap_or(node);
                let other = self.another(leader);
                self.block(|from, to| (from, to) == (leader, other) || (to, from) == (leader, other))
            }
            Fault::Flapping => {
                let side: Vec<bool> = self.hosts.iter().map(|_| self.dice.chance(500)).collect();
                let links = self.links(|from, to| side[from.0 as usize] != side[to.0 as usize]);
                let until_us = self.now_us + self.dice.between(300, 3_000) * MS;
                self.injector.passes_at(until_us);
                let any = !links.is_empty();
                self.flap(links, false, until_us);
                any
            }
            Fault::HalfOpen => {
                let to = self.another(node);
                if node == to {
                    return false;
                }
                // The other end notices at once and connects again. This end notices only after a long silence.
                self.network.block(node, to);
                let delay = self.dice.delay_us(20 * MS);
                self.queue.push(self.now_us + delay, Event::PeerDown { node: to, peer: node });
                self.later(SECOND, Recovery::Notice(node, to));
                true
            }
            Fault::LateLinks => {
                let node = if self.dice.chance(500) { self.any_leader().unwrap_or(node) } else { node };
                let late_us = self.dice.between(20, 600) * MS;
                self.network.delay_to(node, late_us);
                self.later(SECOND, Recovery::Prompt(node));
                true
            }
            Fault::ClientCut => {
                let cut = self.cut_clients(node, &[LostDirection::Requests, LostDirection::Answers]);
                self.later(SECOND, Recovery::Reconnect(cut));
                true
            }
            Fault::LostAnswers => {
                let cut = self.cut_clients(node, &[LostDirection::Answers]);
                self.later(SECOND, Recovery::Reconnect(cut));
                true
            }
            kind => {
                let worse = self.worse(kind);
                let node = if self.dice.chance(500) { Some(node) } else { None };
                let episode = self.network.worsen(node, worse);
                self.later(SECOND, Recovery::Relent(episode));
                true
            }
        }
    }

    /// Draws the additional network faults of an episode of this kind.
    fn worse(&mut self, kind: Fault) -> NetworkPlan {
        let mut between = |low, high| self.dice.between(low, high);
        let usual = NetworkPlan::default();
        match kind {
            Fault::Latency => NetworkPlan { latency_us: between(5, 200) * MS, ..usual },
            Fault::Jitter => NetworkPlan { jitter_us: between(5, 300) * MS, ..usual },
            Fault::Loss => NetworkPlan { loss_per_mille: between(50, 700), ..usual },
            Fault::Duplication => NetworkPlan { duplicate_per_mille: between(100, 1_000), ..usual },
            Fault::Reordering => NetworkPlan { reorder_per_mille: between(100, 1_000), ..usual },
            Fault::Corruption => NetworkPlan { corrupt_per_mille: between(5, 200), ..usual },
            Fault::Throttle => NetworkPlan { bytes_per_s: 1_024 << between(3, 8), ..usual },
            kind => unreachable!("{kind} is no episode of the network"),
        }
    }

    /// Shuffles the nodes. Returns the place of each node.
    fn any_order(&mut self) -> Vec<u64> {
        let mut places: Vec<u64> = (0..self.machines()).collect();
        for place in (1..places.len()).rev() {
            places.swap(place, self.dice.below(place as u64 + 1) as usize);
        }
        places
    }

    /// Returns another node, or the same node if there is no other.
    fn another(&mut self, node: NodeId) -> NodeId {
        NodeId((node.0 + self.dice.between(1, self.machines().max(2) - 1)) % self.machines())
    }

    /// Cuts some or all clients off from one node or from all nodes.
    fn cut_clients(&mut self, node: NodeId, what: &[LostDirection]) -> Vec<(usize, NodeId, LostDirection)> {
        let (everyone, everywhere) = (self.dice.chance(300), self.dice.chance(200));
        let mut cut = Vec::new();
        for client in 0..self.clients.count() + self.watchers.count() {
            if everyone || self.dice.chance(500) {
                let nodes = (0..self.machines()).map(NodeId).filter(|other| everywhere || *other == node);
                cut.extend(nodes.flat_map(|node| what.iter().map(move |lost| (client, node, *lost))));
            }
        }
        for (client, node, lost) in &cut {
            self.network.cut_off(*client, *node, *lost);
        }
        cut
    }

    fn links(&self, cut: impl Fn(NodeId, NodeId) -> bool) -> Links {
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        pairs.filter(|(from, to)| from != to && cut(*from, *to)).collect()
    }

    /// Cuts the links selected by `cut` for a while. Sometimes both ends notice at once.
    pub(super) fn block(&mut self, cut: impl Fn(NodeId, NodeId) -> bool) -> bool {
        self.block_for(self.plan.lasting_us.unwrap_or(SECOND), cut)
    }

    fn block_for(&mut self, mean_us: u64, cut: impl Fn(NodeId, NodeId) -> bool) -> bool {
        if !self.may_cut() {
            return false;
        }
        let links = self.links(cut);
        let noticed = self.dice.chance(500);
        for (from, to) in &links {
            self.network.block(*from, *to);
            if noticed {
                let delay = self.dice.delay_us(20 * MS);
                self.queue.push(self.now_us + delay, Event::PeerDown { node: *from, peer: *to });
            }
        }
        let any = !links.is_empty();
        match self.plan.degraders {
            0 => self.later(mean_us, Recovery::Unblock(links)),
            _ => self.end_long_cut(mean_us, links),
        }
        any
    }

    /// Splits the network into two sides with one node on both sides, and returns that node. `None` if the cluster
    /// is too small to split.
    pub(super) fn bridge(&mut self, mean_us: u64) -> Option<NodeId> {
        let order = self.any_order();
        let place = |node: NodeId| order[node.0 as usize];
        let middle = self.machines() / 2;
        let split = self.block_for(mean_us, |from, to| {
            let (from, to) = (place(from), place(to));
            from != middle && to != middle && (from < middle) != (to < middle)
        });
        let both = self.hosts.iter().map(|host| host.id).find(|node| place(*node) == middle);
        both.filter(|_| split)
    }

    /// Cuts a node off from another node, or from all nodes, for a while. No node notices at once.
    pub(super) fn cut_apart(&mut self, one: NodeId, other: Option<NodeId>, mean_us: u64) {
        let among = |node, peer| node == one && other.is_none_or(|other| other == peer);
        let links = self.links(|from, to| among(from, to) || among(to, from));
        links.iter().for_each(|(from, to)| self.network.block(*from, *to));
        self.later(mean_us, Recovery::Unblock(links));
    }

    /// Cuts links or makes them work again, and schedules the next change. The links stay as they are after the
    /// virtual time `until_us`.
    pub(super) fn flap(&mut self, links: Links, cut: bool, until_us: u64) {
        let over = self.now_us >= until_us || !self.in_chaos();
        for (from, to) in &links {
            match cut {
                true => self.network.unblock(*from, *to),
                false if over => {}
                false => self.network.block(*from, *to),
            }
        }
        if !over {
            self.counts.add("flaps", 1);
            self.later(30 * MS, Recovery::Flap { links, cut: !cut, until_us });
        }
    }

    /// Closes a connection on which a node was not heard, so that the node connects again.
    pub(super) fn notice(&mut self, node: NodeId, peer: NodeId) {
        self.network.unblock(node, peer);
        self.queue.push(self.now_us, Event::PeerDown { node, peer });
    }
}

/// Whether a frame passes while every node hears a majority and no two nodes hear the same one. The nodes form a
/// ring, and each node hears those before it.
fn ring_hears(places: &[u64], from: NodeId, to: NodeId) -> bool {
    let nodes = places.len() as u64;
    let (from, to) = (places[from.0 as usize], places[to.0 as usize]);
    (to + nodes - from) % nodes <= nodes / 2
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn in_a_majority_ring_all_hear_a_majority_and_no_two_the_same() {
        for places in [vec![0, 1, 2], vec![3, 1, 0, 2], vec![4, 0, 3, 1, 2]] {
            let nodes = places.len() as u64;
            let heard = |to: u64| -> BTreeSet<u64> {
                (0..nodes).filter(|from| ring_hears(&places, NodeId(*from), NodeId(to))).collect()
            };
            let all: BTreeSet<BTreeSet<u64>> = (0..nodes).map(heard).collect();
            assert_eq!(all.len() as u64, nodes, "{all:?}");
            for (to, heard) in (0..nodes).map(|to| (to, heard(to))) {
                assert!(heard.contains(&to) && heard.len() as u64 == nodes / 2 + 1, "{heard:?}");
            }
        }
    }
}
