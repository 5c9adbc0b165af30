//! A leader whose log is slow transfers leadership to a follower whose log is fast, at a limited rate.

use std::collections::BTreeMap;

use node::slow_log::{SETTLED_MS, SLOW_US};
use proptest::prelude::*;
use types::{GroupId, Limits, NodeId};

use crate::cluster::{Cluster, put};

/// Lets time pass, with two writes a second at a node that need not lead.
fn write_for(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..2 * seconds {
        let key = cluster.now.mono_ms.to_string();
        cluster.ask(NodeId(0), put(&key, "v"), 5_000);
        cluster.run_ms(500);
    }
}

#[test]
fn a_leader_with_a_slow_log_hands_over_once() {
    let mut cluster = Cluster::new(3, Limits::default());
    let old = cluster.elect();
    cluster.sync_us.insert(old, 5 * SLOW_US);
    write_for(&mut cluster, SETTLED_MS / 1_000 - 5);
    assert_eq!((cluster.leader(), cluster.slow_hand_overs.len()), (Some(old), 0), "it has not settled yet");
    write_for(&mut cluster, 90);
    assert_ne!(cluster.leader(), Some(old));
    let by_group: BTreeMap<GroupId, NodeId> =
        cluster.slow_hand_overs.iter().map(|(_, node, group)| (*group, *node)).collect();
    assert_eq!(by_group.len(), cluster.slow_hand_overs.len(), "no group changed hands twice");
    assert_eq!(by_group[&cluster.group()], old);
    let known = cluster.machines[&old].node.log_status(cluster.now);
    assert_eq!(known.sync_us, Some(5 * SLOW_US));
    assert!(known.hand_overs > 0 && known.last_hand_over_ms.is_some_and(|ago_ms| ago_ms > 60_000));
    let write = cluster.call(old, put("last", "v")).expect("there is a leader");
    assert_ne!(write.receipt.served_by, old);
}

/// Whether any leader transfers leadership while all logs are about equally slow.
fn hands_over_among_the_slow(cluster: &mut Cluster) -> bool {
    cluster.elect();
    cluster.sync_us = [(0, 8), (1, 9), (2, 20)].map(|(node, times)| (NodeId(node), times * SLOW_US)).into();
    write_for(cluster, 2 * SETTLED_MS / 1_000);
    !cluster.slow_hand_overs.is_empty()
}

#[test]
fn nobody_hands_over_when_all_logs_are_slow() {
    assert!(!hands_over_among_the_slow(&mut Cluster::new(3, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_hand_over_among_the_slow_is_noticed() {
    let bug = types::Planted::SpeedsNotCompared;
    assert!(
        hands_over_among_the_slow(&mut Cluster::planted(3, Limits::default(), bug)),
        "the bug was not noticed"
    );
}

/// The node keeps leading, since its heartbeats need no disk, but no write to it is ever answered.
#[test]
fn a_leader_whose_log_hangs_hands_over() {
    let mut cluster = Cluster::new(3, Limits::default());
    let old = cluster.elect();
    write_for(&mut cluster, SETTLED_MS / 1_000);
    cluster.slow.insert(old);
    write_for(&mut cluster, 15);
    assert!(cluster.leader().is_some_and(|leader| leader != old));
    let other = (0..3).map(NodeId).find(|node| *node != old).expect("there are three");
    cluster.call(other, put("k", "v")).expect("writes are answered again");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3))]

    /// However the disks' speeds change, two transfers of one group for this reason are never closer than a leader
    /// takes to settle.
    #[test]
    fn no_group_changes_hands_faster_than_leaders_settle(
        speeds in prop::collection::vec((0_u64..3, prop::sample::select(vec![100, SLOW_US, 20 * SLOW_US]), 1_u64..20), 10),
    ) {
        let mut cluster = Cluster::new(3, Limits::default());
        cluster.elect();
        for (node, sync_us, seconds) in speeds {
            cluster.sync_us.insert(NodeId(node), sync_us);
            write_for(&mut cluster, seconds);
        }
        let mut last_ms = BTreeMap::new();
        for (at_ms, node, group) in &cluster.slow_hand_overs {
            if let Some(before_ms) = last_ms.insert(*group, *at_ms) {
                prop_assert!(at_ms - before_ms >= SETTLED_MS, "node {node} hands over {group} after {} ms", at_ms - before_ms);
            }
        }
    }
}
