//! The leaders of a keyspace's shards spread over the nodes, unless a disk is slow or an operator has chosen them.

use node::{
    CatalogOp, Op,
    slow_log::{SETTLED_MS, SLOW_US},
};
use types::{Contract, Limits, NodeId, Role};

use super::keyspaces::call;
use crate::cluster::{Cluster, put};

fn with_six_shards(mut cluster: Cluster) -> Cluster {
    let (at, contract) = (cluster.elect(), Contract { shards: 6, ..Contract::default() });
    call(&mut cluster, at, "wide", Op::Catalog(CatalogOp::Create(contract))).expect("it is created");
    cluster.run_ms(200);
    cluster
}

/// The number of shards that each node leads.
fn leads(cluster: &Cluster) -> [usize; 3] {
    [0, 1, 2].map(|node| {
        let node = &cluster.machines[&NodeId(node)].node;
        let groups = node.keyspace_groups("wide").expect("it exists");
        groups.iter().filter_map(|group| node.raft(*group)).filter(|raft| raft.role() == Role::Leader).count()
    })
}

fn restart_first_node(cluster: &mut Cluster) {
    let files = cluster.kill(NodeId(0));
    cluster.run_ms(1_000);
    cluster.boot(NodeId(0), files);
}

#[test]
fn leaders_are_even_from_the_start_and_again_after_a_restart() {
    let mut cluster = with_six_shards(Cluster::new(3, Limits::default()));
    assert_eq!(leads(&cluster), [2; 3]);
    restart_first_node(&mut cluster);
    cluster.run_ms(SETTLED_MS - 1_000);
    assert_eq!(leads(&cluster)[0], 0);
    cluster.run_ms(4_000);
    assert_eq!(leads(&cluster), [2; 3]);
}

#[test]
fn a_manual_transfer_is_not_undone() {
    let mut cluster = with_six_shards(Cluster::new(3, Limits::default()));
    cluster.run_ms(2_000);
    let machine = cluster.machines.get_mut(&NodeId(0)).expect("it runs");
    machine.node.transfer_leadership("wide", NodeId(1)).expect("it leads");
    cluster.run_ms(SETTLED_MS + 5_000);
    assert_eq!(leads(&cluster), [0, 4, 2]);
}

fn returns_to_slow_disk(cluster: Cluster) -> bool {
    let mut cluster = with_six_shards(cluster);
    cluster.sync_us.insert(NodeId(0), 5 * SLOW_US);
    restart_first_node(&mut cluster);
    for _ in 0..(SETTLED_MS + 5_000) / 500 {
        cluster.ask(NodeId(1), put("k", "v"), 5_000);
        cluster.run_ms(500);
    }
    leads(&cluster)[0] > 0
}

#[test]
fn the_lead_does_not_return_to_a_slow_disk() {
    assert!(!returns_to_slow_disk(Cluster::new(3, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_return_to_a_slow_disk_is_noticed() {
    assert!(returns_to_slow_disk(Cluster::planted(
        3,
        Limits::default(),
        types::Planted::LeaderReturnsToSlowDisk
    )));
}
