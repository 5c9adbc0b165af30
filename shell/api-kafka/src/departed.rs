//! Stand-ins for brokers that have left the cluster.
//!
//! A transactional producer of librdkafka blocks forever if the coordinator in its cache disappears from the list of
//! brokers. A departed broker therefore stays in the list for a while, with the address of a follower. The follower
//! answers `NOT_COORDINATOR`, which clears the cache. Unlike a dead address, it also answers requests to all brokers.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use kafka::messages::Broker;
use types::{NodeId, Replica, Topology, topology::NodeState};

/// The first release that drops unlisted brokers. Earlier releases would confuse two brokers with one address.
pub(super) const LIBRDKAFKA_FROM: [u32; 2] = [2, 10];
/// Time for which a departed broker is listed. By default, the library caches an unused coordinator for 15 minutes.
const LISTED_FOR: Duration = Duration::from_secs(20 * 60);
/// Number of the latest sets of voters that are searched for departed brokers.
const STAGES_MAX: usize = 16;
/// The host of a stand-in if no follower runs. RFC 2606 reserves its domain, so it never resolves.
const NO_HOST: &str = "removed.invalid";

/// The time at which this process first noticed each departure. The topology records no such time.
#[derive(Default)]
pub(super) struct Departures {
    voters: Mutex<BTreeMap<Replica, Instant>>,
    /// The data nodes, without a time while they are brokers.
    data_nodes: Mutex<BTreeMap<NodeId, Option<Instant>>>,
}

impl Departures {
    /// Follows a change of the topology.
    pub(super) fn note_data_nodes(&self, topology: &Topology) {
        let mut known = self.data_nodes.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, since| since.get_or_insert_with(Instant::now).elapsed() < LISTED_FOR);
        let brokers = topology.nodes.iter().filter(|(_, record)| record.state == NodeState::Data);
        known.extend(brokers.map(|(node, _)| (*node, None)));
    }

    /// The IDs of the brokers that have left recently.
    pub(super) fn recent(&self, topology: &Topology, now: Instant) -> Vec<i32> {
        let mut noticed = self.voters.lock().unwrap_or_else(PoisonError::into_inner);
        let voters = topology.stages.iter().rev().take(STAGES_MAX).flat_map(|stage| &stage.replicas);
        let departed = voters.filter(|voter| topology.state_of(**voter) != Some(NodeState::Active));
        *noticed = departed.map(|voter| (*voter, noticed.get(voter).copied().unwrap_or(now))).collect();
        let data_nodes = self.data_nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let of_data_nodes = data_nodes.iter().filter_map(|(node, since)| Some((*node, (*since)?)));
        let all = noticed.iter().map(|(voter, since)| (voter.node, *since)).chain(of_data_nodes);
        let recent = all.filter(|(_, since)| now < *since + LISTED_FOR);
        recent.filter_map(|(node, _)| i32::try_from(node.0).ok()).collect()
    }
}

/// Adds a stand-in for each of these IDs that no broker has.
pub(super) fn add_stand_ins(brokers: &mut Vec<Broker>, ids: Vec<i32>, follower: Option<&Broker>) {
    let nowhere = Broker { host: NO_HOST.to_owned(), port: 9092, ..Broker::default() };
    for node_id in ids {
        if brokers.iter().all(|broker| broker.node_id != node_id) {
            brokers.push(Broker { node_id, ..follower.unwrap_or(&nowhere).clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_departed_broker_is_listed_for_a_limited_time() {
        let (departures, start) = (Departures::default(), Instant::now());
        let mut topology = Topology::founding(&[0, 1, 2].map(NodeId));
        assert!(departures.recent(&topology, start).is_empty());
        topology.nodes.remove(&NodeId(1));
        assert_eq!(departures.recent(&topology, start + LISTED_FOR), [1]);
        assert!(departures.recent(&topology, start + 2 * LISTED_FOR).is_empty());
    }
}
