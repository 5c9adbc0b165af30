//! The cluster's version: newest in a new cluster, raised once all members know it, never above what one of them knows.

use keyspace::Command;
use node::{CatalogAnswer, CatalogOp, Fatal, Op, ReplyBody, UpgradeOp, UpgradeStatus};
use types::{Applied, ErrorCode, NodeId, versions};

use super::keyspaces::{call, create, created, listed};
use crate::cluster::{Answer, Cluster, get, put};

/// Long enough for the heartbeats of a changed release to arrive.
const HEARD_MS: u64 = 2_000;

fn cluster_versions(cluster: &Cluster) -> Vec<u32> {
    cluster.machines.values().map(|machine| machine.node.cluster_version()).collect()
}

fn status(cluster: &Cluster, at: NodeId) -> UpgradeStatus {
    cluster.machines[&at].node.status(cluster.now).upgrade
}

pub fn change(cluster: &mut Cluster, at: NodeId, op: UpgradeOp) -> Answer {
    call(cluster, at, "", Op::Catalog(CatalogOp::Upgrade(op)))
}

/// Restarts the node with a release that knows this version.
pub fn restart(cluster: &mut Cluster, node: NodeId, version: u32) {
    let files = cluster.kill(node);
    cluster.knows.insert(node, version);
    cluster.boot(node, files);
    cluster.run_ms(HEARD_MS);
}

/// A cluster that started at the floor, and whose nodes have all been restarted with this release.
fn upgraded(finalize_after_s: u64) -> Cluster {
    let mut cluster = Cluster::knowing(versions::FLOOR, 3, Default::default());
    cluster.finalize_after_s = finalize_after_s;
    cluster.elect();
    for node in (0..3).map(NodeId) {
        assert_eq!(cluster_versions(&cluster), [versions::FLOOR; 3], "before node {node} is upgraded");
        restart(&mut cluster, node, versions::NEWEST);
    }
    cluster
}

#[test]
fn a_new_cluster_begins_at_the_newest_version() {
    let mut cluster = Cluster::new(3, Default::default());
    cluster.elect();
    assert_eq!(cluster_versions(&cluster), [versions::NEWEST; 3]);
    let (keyspace, _) = created(call(&mut cluster, NodeId(0), "orders", create(60)));
    let names: Vec<String> = listed(&mut cluster, NodeId(1)).into_iter().map(|found| found.name).collect();
    assert_eq!(names, ["default".to_owned(), keyspace.name], "the version is no keyspace");
    let shown = call(&mut cluster, NodeId(0), "(cluster version)", Op::Catalog(CatalogOp::Show));
    assert_eq!(shown.expect_err("there is none").code, ErrorCode::KeyspaceNotFound);
    assert_eq!(status(&cluster, NodeId(2)).finalizes_in_s, None, "nothing is pending");
}

#[test]
fn a_request_that_waits_for_the_first_election_does_not_keep_the_floor() {
    for at in (0..3).map(NodeId) {
        let mut cluster = Cluster::new(3, Default::default());
        created(call(&mut cluster, at, "orders", create(60)));
        cluster.run_ms(HEARD_MS);
        assert_eq!(cluster_versions(&cluster), [versions::NEWEST; 3], "requested at node {at}");
    }
}

#[test]
fn a_cluster_without_a_recorded_version_records_the_floor_although_a_member_is_stopped() {
    let mut cluster = Cluster::new(3, Default::default());
    let peer = NodeId(2);
    cluster.kill(peer);
    // The first leader records no version while a member reports an older release.
    for machine in cluster.machines.values_mut() {
        let hello =
            node::Input::EmptyPeer { peer, newest_version: versions::FLOOR - 1, release: String::new() };
        machine.node.handle(cluster.now, hello).expect("no node fails");
    }
    cluster.elect();
    cluster.run_ms(HEARD_MS);
    assert_eq!(cluster_versions(&cluster), [versions::FLOOR; 2]);
    let files = cluster.kill(NodeId(1));
    cluster.knows.insert(NodeId(1), versions::FLOOR - 1);
    let now = cluster.now;
    let stopped =
        cluster.recover(NodeId(1), &files).and_then(|(mut node, _)| node.poll(now, &mut Vec::new()));
    assert_eq!(stopped, Err(Fatal::ClusterVersion { found: versions::FLOOR, newest: versions::FLOOR - 1 }));
}

#[test]
fn an_upgrade_finalizes_once_all_nodes_have_run_it_for_long_enough() {
    let mut cluster = upgraded(20);
    let pending = status(&cluster, NodeId(1));
    assert_eq!(
        (pending.cluster_version, pending.newest_version, pending.held),
        (versions::FLOOR, versions::NEWEST, false)
    );
    assert!(pending.finalizes_in_s.is_some_and(|left_s| (10..=20).contains(&left_s)), "{pending:?}");
    assert!(pending.members.iter().all(|member| member.newest_version == Some(versions::NEWEST)));
    cluster.run_ms(12_000);
    // A restart of the same release does not begin the time anew.
    restart(&mut cluster, NodeId(2), versions::NEWEST);
    assert_eq!(cluster_versions(&cluster), [versions::FLOOR; 3]);
    cluster.run_ms(12_000);
    assert_eq!(cluster_versions(&cluster), [versions::NEWEST; 3]);
}

#[test]
fn the_time_begins_anew_when_a_node_goes_back_and_a_held_upgrade_waits() {
    let mut cluster = upgraded(20);
    cluster.run_ms(14_000);
    restart(&mut cluster, NodeId(0), versions::FLOOR);
    assert_eq!(status(&cluster, NodeId(1)).finalizes_in_s, None, "node 0 could not go on");
    restart(&mut cluster, NodeId(0), versions::NEWEST);
    cluster.run_ms(10_000);
    assert_eq!(cluster_versions(&cluster), [versions::FLOOR; 3]);
    let answer = change(&mut cluster, NodeId(0), UpgradeOp::Hold(true)).expect("it is held");
    assert!(matches!(answer.body, ReplyBody::Catalog(CatalogAnswer::Upgraded(_))));
    assert!(status(&cluster, NodeId(0)).held);
    cluster.run_ms(30_000);
    assert_eq!(cluster_versions(&cluster), [versions::FLOOR; 3]);
    change(&mut cluster, NodeId(1), UpgradeOp::Hold(false)).expect("it is released");
    cluster.run_ms(HEARD_MS);
    assert_eq!(cluster_versions(&cluster), [versions::NEWEST; 3]);
}

#[test]
fn a_newer_command_waits_for_the_finalized_upgrade() {
    let mut cluster = upgraded(1_000);
    let contract = stream::Contract { groups: vec!["g".into()], ..stream::Contract::default() };
    let create = stream::Change::Create { stream: "s".into(), contract: contract.into() };
    let op = Op::Command(Command::Stream(create.into()));
    for node in (0..3).map(NodeId) {
        let refused = cluster.call(node, op.clone()).expect_err("a node may be rolled back");
        assert_eq!((refused.code, refused.applied), (ErrorCode::UnsupportedVersion, Applied::NotApplied));
    }
    change(&mut cluster, NodeId(0), UpgradeOp::Finalize).expect("all members run");
    cluster.run_ms(HEARD_MS);
    cluster.call(NodeId(1), op).expect("all nodes can read it");
}

#[test]
fn nobody_finalizes_while_a_member_is_stopped() {
    let mut cluster = upgraded(1_000);
    let leader = cluster.elect();
    let stopped = NodeId((leader.0 + 1) % 3);
    let files = cluster.kill(stopped);
    let refused = change(&mut cluster, leader, UpgradeOp::Finalize).expect_err("it may be rolled back");
    assert!(refused.message.contains(&format!("node {stopped} is disconnected")), "{refused}");
    cluster.boot(stopped, files);
    cluster.run_ms(HEARD_MS);
    change(&mut cluster, leader, UpgradeOp::Finalize).expect("all members run");
}

#[test]
fn a_member_on_an_empty_disk_counts_with_its_release() {
    let mut cluster = upgraded(1_000);
    let peer = NodeId(2);
    cluster.kill(peer);
    cluster.run_ms(4_000);
    for newest_version in [versions::NEWEST - 1, versions::NEWEST] {
        for machine in cluster.machines.values_mut() {
            let hello = node::Input::EmptyPeer { peer, newest_version, release: String::new() };
            machine.node.handle(cluster.now, hello).expect("no node fails");
        }
        let finalized = change(&mut cluster, NodeId(0), UpgradeOp::Finalize);
        assert_eq!(finalized.is_ok(), newest_version == versions::NEWEST);
    }
}

#[test]
fn nobody_finalizes_what_a_member_does_not_know() {
    let mut cluster = Cluster::knowing(versions::FLOOR, 3, Default::default());
    cluster.elect();
    restart(&mut cluster, NodeId(0), versions::NEWEST);
    restart(&mut cluster, NodeId(1), versions::NEWEST);
    for at in [NodeId(0), NodeId(1)] {
        let refused = change(&mut cluster, at, UpgradeOp::Finalize).expect_err("node 2 does not know it");
        assert_eq!((refused.code, refused.applied), (ErrorCode::UnsupportedVersion, Applied::NotApplied));
        assert!(refused.message.contains("node 2"), "{refused}");
    }
    let files = cluster.kill(NodeId(2));
    cluster.run_ms(HEARD_MS);
    assert!(change(&mut cluster, NodeId(0), UpgradeOp::Finalize).is_err(), "it may come back as it was");
    cluster.knows.insert(NodeId(2), versions::NEWEST);
    cluster.boot(NodeId(2), files);
    cluster.run_ms(HEARD_MS);
    let put = cluster.call(NodeId(2), put("k", "v")).expect("it is written");
    for _ in 0..2 {
        change(&mut cluster, NodeId(2), UpgradeOp::Finalize).expect("all know it");
    }
    cluster.run_ms(HEARD_MS);
    assert_eq!(cluster_versions(&cluster), [versions::NEWEST; 3]);
    assert_eq!(cluster.call(NodeId(0), get("k")).expect("it is read").receipt.revision, put.receipt.revision);
    // A downgrade is no longer possible: the old release stops at the entry that raised the version, at the latest.
    change(&mut cluster, NodeId(1), UpgradeOp::Hold(true)).expect("it is noted");
    let files = cluster.kill(NodeId(1));
    cluster.knows.insert(NodeId(1), versions::FLOOR);
    let now = cluster.now;
    let stopped =
        cluster.recover(NodeId(1), &files).and_then(|(mut node, _)| node.poll(now, &mut Vec::new()));
    assert_eq!(stopped, Err(Fatal::ClusterVersion { found: versions::NEWEST, newest: versions::FLOOR }));
}
