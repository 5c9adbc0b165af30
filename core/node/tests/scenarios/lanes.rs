//! Lanes: a node that applies the backlogs of several shards at once reaches the same states as the others.

use node::{CatalogOp, Op};
use types::{Contract, Limits, NodeId};

use super::keyspaces::call;
use crate::cluster::{Cluster, InTurn, put};

/// Pauses one node's log while the replicas are compared between two series of writes. The node then applies both
/// series in one poll.
fn catch_up_across_a_comparison(mut cluster: Cluster, backwards: bool) -> Cluster {
    let leader = cluster.elect();
    let contract = Contract { shards: 4, ..Contract::default() };
    call(&mut cluster, leader, "wide", Op::Catalog(CatalogOp::Create(contract))).expect("it can be kept");
    cluster.run_ms(3_000);
    cluster.lanes = Some(InTurn { backwards, entries: 0 });
    cluster.slow.insert(NodeId((leader.0 + 1) % 3));
    for (value, pause_ms) in [("first", 5_100), ("second", 100)] {
        for key in 0..40 {
            cluster.ask_keyspace(leader, "wide", put(&format!("key{key}"), value), 10_000);
        }
        cluster.run_ms(pause_ms);
    }
    cluster.slow.clear();
    cluster.run_ms(200);
    cluster
}

#[test]
fn backlogs_on_lanes_lead_to_equal_states() {
    let cluster = catch_up_across_a_comparison(Cluster::new(3, Limits::default()), true);
    assert!(cluster.lanes.as_ref().is_some_and(|lanes| lanes.entries >= 20));
    assert_eq!(cluster.differences, 0);
    let first = &cluster.machines[&NodeId(0)].node;
    let groups = first.keyspace_groups("wide").expect("it exists");
    assert_eq!(groups.iter().map(|group| first.group_state(*group).keys).sum::<u64>(), 40);
    for (machine, group) in
        cluster.machines.values().flat_map(|machine| groups.iter().map(move |group| (machine, group)))
    {
        assert_eq!(machine.node.group_state(*group), first.group_state(*group));
    }
}

#[test]
fn the_order_of_the_jobs_changes_no_output() {
    let [forwards, backwards] = [false, true].map(|backwards| {
        let cluster = catch_up_across_a_comparison(Cluster::new(3, Limits::default()), backwards);
        let answers: Vec<_> = cluster.machines.values().map(|machine| &machine.answers).collect();
        format!("{answers:?} {:?}", cluster.sent)
    });
    assert!(forwards == backwards, "the answers or the messages differ");
}

#[cfg(feature = "planted")]
#[test]
fn a_lane_that_passes_a_comparison_is_noticed() {
    let cluster = Cluster::planted(3, Limits::default(), raft_group::Planted::LanePassesComparison);
    assert!(catch_up_across_a_comparison(cluster, true).differences > 0, "the bug was not noticed");
}
