//! Whether the standby side can store the new shards of a [reshard](super::reshard). The keyspace is paused until it
//! has them, so the question comes before each attempt's copy, before the pause, and during the pause.
//!
//! A shard is stored once a majority of its standby replicas has it, as `Group::standby_index` counts them.

use types::{NodeId, topology::ReplicaState};

use super::view::MetaView;
use crate::{api::catalog::KeyspaceInfo, placer::PlacerFacts};

/// The reason why the standby side cannot store the next shards of a keyspace; `None` if it can, or gets no copy.
pub(super) fn obstacle(view: &MetaView, name: &str, facts: &PlacerFacts) -> Option<String> {
    let successor = view.successor_of(name).map(|(successor, _)| successor);
    let KeyspaceInfo { contract, .. } = successor.clone().or_else(|| Some(view.keyspace(name).ok()?.0))?;
    let side = view.topology.standby_side().map(|disk| disk.node);
    let side =
        Vec::from_iter(side.filter(|node| contract.is_placed() || view.topology.keeps_unplaced(*node)));
    if side.is_empty() {
        return None;
    }
    let replicas = contract.replicas.filter(|_| contract.is_placed());
    let wanted = replicas.map_or(side.len(), |replicas| side.len().min(replicas as usize));
    let is_able = |node: &&NodeId| facts.reachable.contains(node) && !facts.exhausted.contains(node);
    let able = side.iter().filter(is_able).count();
    if able <= wanted / 2 {
        return Some(unable_nodes(&side, facts));
    }
    if !contract.is_placed() {
        return None;
    }
    // The placer adds the missing standby replicas on able nodes, but replaces a silent replica only much later.
    (0..contract.shards).find_map(|shard| {
        let placement = successor.as_ref().and_then(|it| view.placed.shards.get(&it.group.shard(shard)));
        let placed = placement.into_iter().flat_map(|placement| placement.in_state(ReplicaState::Standby));
        let placed = Vec::from_iter(placed.map(|replica| replica.node));
        let (storing, majority) = (placed.iter().filter(is_able).count(), wanted.max(placed.len()) / 2 + 1);
        if storing + wanted.saturating_sub(placed.len()) < majority {
            Some(unable_nodes(&placed, facts))
        } else {
            (storing < majority && view.placed.settings.is_held).then(|| {
                "the placer is held, so it adds no standby replica until `quorate placer release`".to_owned()
            })
        }
    })
}

fn unable_nodes(nodes: &[NodeId], facts: &PlacerFacts) -> String {
    let fault = |node: &NodeId| match facts.reachable.contains(node) {
        true => facts.exhausted.contains(node).then(|| format!("node {node} has a full disk")),
        false => Some(format!("node {node} cannot be reached")),
    };
    Vec::from_iter(nodes.iter().filter_map(fault)).join(", ")
}
