//! The nodes know whether the standby side can store the new shards.

use node::{
    CatalogAnswer, CatalogOp, Op, PlacerOp, ReplyBody,
    catalog::{ReshardOp, ReshardSettings, ReshardStage},
};
use types::{
    Contract, Limits, NodeId, Sharding,
    contract::Placement,
    topology::{NodeAddresses, TopologyChange},
};

use super::keyspaces::{call, created};
use crate::cluster::{Cluster, nodes::INVITATION};

const AT: NodeId = NodeId(0);
/// Time after which a killed node counts as unreachable, in milliseconds.
const SILENCE_MS: u64 = 2_500;

fn placed() -> Contract {
    Contract { placement: Placement::Balanced, replicas: Some(3), ..Contract::default() }
}

/// A cluster with the balanced keyspace `placed`, and standby nodes from 3 on. `are_data` has the role of each.
pub fn with_standby(are_data: &[bool]) -> Cluster {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    call(&mut cluster, AT, "placed", Op::Catalog(CatalogOp::Create(placed()))).unwrap();
    for (node, &is_data) in (3..).map(NodeId).zip(are_data) {
        let addresses = NodeAddresses { peer: Some(format!("node{node}:7500")), ..NodeAddresses::default() };
        let change = TopologyChange::AddStandby { node, addresses, is_data, invitation: INVITATION };
        cluster.change_nodes(AT, change).unwrap();
        cluster.boot_applicant(node, INVITATION);
        cluster
            .run_until("the node stands by", |it| it.topology().standby_side().any(|disk| disk.node == node));
    }
    cluster.run_ms(SILENCE_MS);
    cluster
}

fn obstacle(cluster: &mut Cluster, keyspace: &str) -> Option<String> {
    let shown = call(cluster, AT, keyspace, Op::Catalog(CatalogOp::Reshard(ReshardOp::Show))).unwrap().body;
    let ReplyBody::Catalog(CatalogAnswer::Reshard(facts)) = shown else { panic!("{shown:?}") };
    facts.standby_obstacle
}

fn kill(cluster: &mut Cluster, node: NodeId) {
    cluster.kill(node);
    cluster.run_ms(SILENCE_MS);
}

#[test]
fn only_the_standby_nodes_that_get_a_copy_count() {
    let mut cluster = with_standby(&[false, true, true]);
    assert_eq!(obstacle(&mut cluster, "default"), None);
    kill(&mut cluster, NodeId(3));
    assert_eq!(obstacle(&mut cluster, "default").unwrap(), "node 3 cannot be reached");
    assert_eq!(obstacle(&mut cluster, "placed"), None);
    kill(&mut cluster, NodeId(4));
    assert_eq!(
        obstacle(&mut cluster, "placed").unwrap(),
        "node 3 cannot be reached, node 4 cannot be reached"
    );
}

#[test]
fn no_copy_begins_for_a_switch_that_needs_a_dead_standby_side() {
    let mut cluster = with_standby(&[false]);
    kill(&mut cluster, NodeId(3));
    let mut start = |without_standby| {
        let mut settings = ReshardSettings::new(Sharding::xxh3(2));
        settings.without_standby = without_standby;
        call(&mut cluster, AT, "default", Op::Catalog(CatalogOp::Reshard(ReshardOp::Start(settings))))
            .unwrap();
        // The job gives the standby side 10 s for a restart.
        cluster.run_ms(12_000);
        cluster.machines[&AT].node.reshard_jobs().pop().unwrap()
    };
    let failed = start(false);
    assert_eq!((failed.stage, failed.passes), (ReshardStage::Failed, 0));
    let error = failed.error.unwrap();
    assert!(error.message.contains("node 3 cannot be reached"), "{error:?}");
    assert!(error.next_step.contains("--without-standby"), "{error:?}");
    assert_eq!(start(true).stage, ReshardStage::Copying);
}

#[test]
fn a_new_shard_needs_a_majority_of_its_own_standby_replicas() {
    let mut cluster = with_standby(&[true; 5]);
    let begin = ReshardOp::Begin(placed());
    let (successor, _) = created(call(&mut cluster, AT, "placed", Op::Catalog(CatalogOp::Reshard(begin))));
    let holders = |cluster: &Cluster| {
        Vec::from_iter(
            (3..8).map(NodeId).filter(|node| cluster.machines[node].node.has_replica(successor.group)),
        )
    };
    cluster.run_until("the standby replicas", |cluster| holders(cluster).len() == 3);
    let holders = holders(&cluster);
    kill(&mut cluster, holders[0]);
    assert_eq!(obstacle(&mut cluster, "placed"), None);
    kill(&mut cluster, holders[1]);
    assert!(obstacle(&mut cluster, "placed").is_some());
    // No standby data node gets this keyspace.
    assert_eq!(obstacle(&mut cluster, "default"), None);
}

#[test]
fn a_held_placer_gives_balanced_shards_no_standby_replicas() {
    let mut cluster = with_standby(&[false]);
    call(&mut cluster, AT, "placed", Op::Catalog(CatalogOp::Placer(PlacerOp::Hold(true)))).unwrap();
    assert!(obstacle(&mut cluster, "placed").unwrap().contains("quorate placer release"));
    assert_eq!(obstacle(&mut cluster, "default"), None);
}
