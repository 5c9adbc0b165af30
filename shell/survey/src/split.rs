//! Decides whether the nodes with one cluster ID are two sides that accept writes independently.
//!
//! A partition is no split: its sides keep one list of members, and at most one side has a majority of each group.

use std::collections::BTreeSet;

use quorate_api::{
    health::{ClusterHealth, HealthState},
    replicas::GroupStatus,
    status::{Split, Status},
};
use types::{GroupId, NodeId, members::is_majority};

use crate::{hears, words};

/// The beginning of the alarm's message.
pub(crate) const PREFIX: &str = "the cluster is split into two sides: ";
/// Distance between the terms of two serving leaders that only a recovery explains. A recovery skips at least 100,000.
const TERMS_APART_MIN: u64 = 50_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Removed,
    FoundedTwice,
}

/// The alarm, if these statuses show two sides. They must be from about the same time.
pub fn find(statuses: &[&Status]) -> Option<Split> {
    let views = Vec::from_iter(statuses.iter().map(|status| View::of(status)));
    let pairs = views.iter().flat_map(|stray| views.iter().map(move |other| (stray, other)));
    let found = Vec::from_iter(pairs.filter_map(|(stray, other)| Some((cause(stray, other)?, stray, other))));
    let is_removed = found.iter().any(|(cause, ..)| *cause == Cause::Removed);
    let shown = || found.iter().filter(|(cause, ..)| (*cause == Cause::Removed) == is_removed);
    // Two foundings have no order, so the first pair decides which side is named first.
    let (_, first, last) = shown().next()?;
    let side = |numbers: BTreeSet<u64>| Vec::from_iter(numbers);
    let nodes = side(shown().filter(|it| std::ptr::eq(it.2, *last)).map(|it| it.1.status.node).collect());
    let other_nodes =
        side(shown().filter(|it| std::ptr::eq(it.1, *first)).map(|it| it.2.status.node).collect());
    let (one, other) = (words::nodes(&nodes), words::nodes(&other_nodes));
    // The list of lost writes needs a disk from before the recovery.
    let has_recovered = first.meta.is_some_and(|meta| meta.term >= TERMS_APART_MIN)
        && first
            .meta
            .zip(last.meta)
            .is_some_and(|(own, other)| own.term.abs_diff(other.term) < TERMS_APART_MIN);
    let command = if has_recovered { "backup" } else { "lost-writes" };
    let (cause, facts) = match is_removed {
        true => (
            "removed",
            format!(
                "the side of {one} still accepts writes, although the side of {other} has removed it. Stop {one} \
                 now, and keep the data directories for `quorate {command} --data-dir`"
            ),
        ),
        false => (
            "founded_twice",
            format!(
                "it was founded twice, and the sides of {one} and of {other} both accept writes. Stop the side that \
                 began on empty disks now, and keep its data directories"
            ),
        ),
    };
    let message = format!("{PREFIX}{facts}. The sides never merge");
    Some(Split { cause: cause.to_owned(), nodes, other_nodes, message })
}

/// The health of one side's shards, as the health of a cluster with this split.
pub fn overrule(mut health: ClusterHealth, split: Option<&Split>) -> ClusterHealth {
    if split.is_some() {
        health.state = health.state.max(HealthState::Impaired);
        "The cluster is split into two sides.".clone_into(&mut health.says);
    }
    health
}

/// A status, with the nodes that are in touch with its node.
struct View<'a> {
    status: &'a Status,
    /// The node, and the peers that it hears.
    heard: BTreeSet<u64>,
    meta: Option<&'a GroupStatus>,
    /// The groups whose leader and majority are among the heard nodes.
    served: Vec<&'a GroupStatus>,
}

impl<'a> View<'a> {
    fn of(status: &'a Status) -> View<'a> {
        let peers = status.peers.iter().map(|peer| peer.node).filter(|peer| hears(status, *peer));
        let heard: BTreeSet<u64> = peers.chain([status.node]).collect();
        let is_served = |group: &&GroupStatus| {
            group.leader.is_some_and(|leader| heard.contains(&leader))
                && is_majority(group.voters.iter().copied().map(NodeId), |node| heard.contains(&node.0))
        };
        let served = status.groups.iter().filter(is_served).collect();
        View {
            status,
            heard,
            meta: status.groups.iter().find(|group| group.group == GroupId::META.0),
            served,
        }
    }

    fn accepts_writes(&self) -> bool {
        let Status { groups, paxos, leaderless, .. } = self.status;
        !self.served.is_empty()
            || !leaderless.is_empty()
            || paxos.iter().any(|shard| shard.majority)
            || groups.iter().filter_map(|group| group.provisional.as_ref()).any(|own| own.degraded.is_some())
    }

    fn served_meta(&self) -> Option<&'a GroupStatus> {
        self.served.iter().copied().find(|group| group.group == GroupId::META.0)
    }

    fn lists(&self, node: u64) -> bool {
        self.status.members.iter().any(|member| member.node == node)
    }
}

/// Why `stray` accepts writes that `other` will never have; `None` if both may belong to one side.
fn cause(stray: &View<'_>, other: &View<'_>) -> Option<Cause> {
    let (own, theirs) = (stray.meta?, other.meta?);
    if stray.status.cluster != other.status.cluster || !stray.accepts_writes() {
        return None;
    }
    if access::has_bug!(OlderSideIgnored) && own.term != theirs.term {
        return None;
    }
    let is_apart = stray.heard.is_disjoint(&other.heard);
    let both_serve = stray.served_meta().and(other.served_meta()).is_some();
    // New nodes may have the old side's numbers, and then only the terms differ.
    if both_serve && own.term.abs_diff(theirs.term) >= TERMS_APART_MIN {
        return (own.term < theirs.term).then_some(Cause::Removed);
    }
    let is_twin = stray.status.node == other.status.node
        && (stray.status.pid, &stray.status.http) != (other.status.pid, &other.status.http);
    if both_serve && (is_apart || is_twin || (own.term == theirs.term && own.leader != theirs.leader)) {
        // After a recovery on each side, the terms are similar too.
        let has_recovered = own.term.min(theirs.term) >= TERMS_APART_MIN && !other.lists(stray.status.node);
        if !has_recovered {
            return Some(Cause::FoundedTwice);
        }
        // If each side has removed the other, both must name the same side to stop.
        let rank = |view: &View<'_>| (view.heard.first().copied(), view.status.node);
        return (stray.lists(other.status.node) || rank(stray) < rank(other)).then_some(Cause::Removed);
    }
    // A node that lags does not list the newest members.
    let is_removed = is_apart && theirs.applied_index > own.applied_index && !other.lists(stray.status.node);
    is_removed.then_some(Cause::Removed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::{merged, shard, status};

    /// The term and the index of the meta group after a recovery.
    const RECOVERED: (u64, u64) = (100_002, 10_000_000_050);

    /// The statuses of nodes that hear only each other. The first node leads if they are a majority of the voters.
    fn side(nodes: &[u64], voters: &[u64], members: &[u64], (term, index): (u64, u64)) -> Vec<Status> {
        let leader = (2 * nodes.iter().filter(|node| voters.contains(node)).count() > voters.len())
            .then_some(nodes[0]);
        let meta =
            json!({ "group": GroupId::META.0, "leader": leader, "voters": voters, "applied_index": index });
        let silent = Vec::from_iter((0..9).filter(|node| !nodes.contains(node)));
        let fields = json!({
            "groups": [merged(shard(0, term, "follower", 0, 0), meta)], "pid": index % 1_000,
            "members": Vec::from_iter(members.iter().map(|node| json!({ "node": node }))),
        });
        nodes.iter().map(|node| status(*node, 9, &silent, fields.clone())).collect()
    }

    fn found(one: &[Status], other: &[Status]) -> Option<(String, Vec<u64>, Vec<u64>)> {
        find(&Vec::from_iter(one.iter().chain(other)))
            .map(|split| (split.cause, split.nodes, split.other_nodes))
    }

    fn split(cause: &str, nodes: &[u64], other_nodes: &[u64]) -> Option<(String, Vec<u64>, Vec<u64>)> {
        Some((cause.to_owned(), nodes.to_vec(), other_nodes.to_vec()))
    }

    #[test]
    fn removed_nodes_with_a_majority_are_a_side() {
        let old = side(&[1, 2], &[0, 1, 2], &[0, 1, 2, 3], (2, 60));
        let promoted = side(&[3], &[3], &[3], RECOVERED);
        assert_eq!(found(&promoted, &old), split("removed", &[1, 2], &[3]));
        let without_majority = side(&[3], &[3, 4], &[3, 4], RECOVERED);
        assert_eq!(found(&old, &without_majority), split("removed", &[1, 2], &[3]));
        let with_old_numbers = side(&[1, 3], &[1, 2, 3], &[1, 2, 3], RECOVERED);
        assert_eq!(found(&old, &with_old_numbers), split("removed", &[1, 2], &[1, 3]));
        let recovered_too = side(&[0], &[0], &[0], RECOVERED);
        assert_eq!(found(&recovered_too, &promoted), split("removed", &[0], &[3]));
        assert_eq!(found(&promoted, &recovered_too), split("removed", &[0], &[3]));
        let advice = |stray: &[Status]| find(&Vec::from_iter(stray.iter().chain(&promoted))).unwrap().message;
        assert!(
            advice(&old).contains("lost-writes --data-dir")
                && advice(&recovered_too).contains("backup --data-dir")
        );
    }

    #[test]
    fn a_removed_node_without_a_majority_is_a_side_only_with_a_keyspace_that_needs_none() {
        let (mut old, promoted) =
            (side(&[1], &[0, 1, 2], &[0, 1, 2, 3], (2, 60)), side(&[3], &[3], &[3], RECOVERED));
        assert_eq!(found(&old, &promoted), None);
        let carts = json!({
            "group": 9, "keyspace": "carts", "shard": 0, "state_hash": "", "keys": 0, "siblings": 0, "bytes": 0,
            "changes": 0, "seen": {}, "behind_changes": 0, "peers": [],
        });
        old[0].leaderless.push(serde_json::from_value(carts).unwrap());
        assert_eq!(found(&old, &promoted), split("removed", &[1], &[3]));
        let with_newer_member = side(&[0, 2, 4], &[0, 1, 2, 4], &[0, 1, 2, 3, 4], (3, 90));
        assert_eq!(found(&old, &with_newer_member), None, "a partition is no split");
    }

    #[test]
    fn a_second_founding_is_a_side() {
        let first = side(&[3, 4, 5, 6], &[0, 1, 2, 3, 4, 5, 6], &[0, 1, 2, 3, 4, 5, 6], (7, 900));
        let second = side(&[0, 1, 2], &[0, 1, 2], &[0, 1, 2], (1, 5));
        assert_eq!(found(&second, &first), split("founded_twice", &[0, 1, 2], &[3, 4, 5, 6]));
        let twins = side(&[0, 1, 2], &[0, 1, 2], &[0, 1, 2], (7, 900));
        assert!(found(&second, &twins).is_some_and(|(cause, ..)| cause == "founded_twice"));
        let mut strangers = first;
        strangers.iter_mut().for_each(|status| status.cluster = "another".to_owned());
        assert_eq!(found(&second, &strangers), None);
    }

    #[test]
    fn a_deposed_leader_and_a_repeated_endpoint_are_no_side() {
        let all = [0, 1, 2, 3, 4];
        let (mut deposed, current) =
            (side(&[0, 1], &all, &all, (2, 60)), side(&[2, 3, 4], &all, &all, (3, 61)));
        deposed.iter_mut().for_each(|status| status.groups[0].leader = Some(0));
        assert_eq!(found(&deposed, &current), None);
        assert_eq!(found(&side(&all, &all, &all, (2, 60))[..1], &current), None, "it has just woken");
        assert_eq!(found(&current, &current), None);
    }
}
