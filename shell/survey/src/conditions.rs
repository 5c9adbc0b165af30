//! The conditions of the shards, from the statuses of several nodes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::status::Status;
use types::{
    GroupId, NodeId,
    topology::{Conditions, LAGGING_FROM_MS},
};

use crate::hears;

/// Completes one node's view with these current statuses, its own included. A node is reachable if any status hears
/// it. A link is cut if one of its ends does not hear the other.
pub fn gathered(mut own: Conditions, statuses: &[&Status]) -> Conditions {
    let members = statuses.iter().flat_map(|status| &status.members).map(|member| NodeId(member.node));
    own.reachable = members.collect();
    own.reachable.retain(|node| statuses.iter().any(|status| status.node == node.0 || hears(status, node.0)));
    for status in statuses {
        let node = NodeId(status.node);
        let unheard = own.reachable.iter().filter(|other| **other != node && !hears(status, other.0));
        own.cut.extend(unheard.map(|other| (node.min(*other), node.max(*other))));
        for group in &status.groups {
            if let Some(leader) = group.leader.filter(|leader| *leader == node.0 || hears(status, *leader)) {
                own.leaders.insert(GroupId(group.group), Some(NodeId(leader)));
            }
        }
    }
    own.full.extend(full(statuses));
    own.lagging.extend(lagging(statuses));
    own
}

pub(crate) fn full(statuses: &[&Status]) -> BTreeSet<NodeId> {
    statuses.iter().filter(|status| !status.disk_has_space).map(|status| NodeId(status.node)).collect()
}

pub(crate) fn lagging(statuses: &[&Status]) -> BTreeSet<(GroupId, NodeId)> {
    let groups = statuses.iter().flat_map(|status| &status.groups);
    let replicas = groups.flat_map(|group| group.replicas.iter().map(move |replica| (group.group, replica)));
    let lagging = replicas.filter(|(_, replica)| !replica.learner && replica.lag_ms >= LAGGING_FROM_MS);
    lagging.map(|(group, replica)| (GroupId(group), NodeId(replica.node))).collect()
}

/// The voters of each Raft group, as the replica with the longest log among those with a leader has them.
pub(crate) fn voters(statuses: &[&Status]) -> BTreeMap<GroupId, Vec<NodeId>> {
    let groups = statuses.iter().flat_map(|status| &status.groups);
    let mut led = Vec::from_iter(groups.filter(|group| group.leader.is_some() && !group.voters.is_empty()));
    led.sort_by_key(|group| (group.term, group.applied_index));
    led.iter()
        .map(|group| (GroupId(group.group), group.voters.iter().copied().map(NodeId).collect()))
        .collect()
}
