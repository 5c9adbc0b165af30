//! The recovery of placed shards, and of clusters with data nodes.

use node::recovery::RecoveryError;
use types::{
    GroupId, Limits, NodeId,
    topology::{NodeAddresses, NodeState, ReplicaState, TopologyChange},
};

use super::{
    moves::{await_placed, begin_move, move_replica, place, placement},
    recovery::{Disks, has_key, recover},
};
use crate::cluster::{Cluster, nodes::INVITATION, put};

#[test]
fn a_shard_continues_from_its_last_replica_while_meta_has_a_majority() {
    let mut cluster = Cluster::new(5, Limits::default());
    let (holders, others) = place(&mut cluster);
    move_replica(&mut cluster, holders[0], others[0]);
    let (group, before) = (cluster.group(), placement(&cluster).clone());
    // The erased first members would be a majority of the shard's first voters.
    let plan = recover(&mut cluster, &[holders[0], others[0], others[1]]);
    assert_eq!([GroupId::META, group].map(|group| plan.raft_groups[&group].has_quorum), [true, false]);
    await_placed(&mut cluster);
    assert_eq!(placement(&cluster).on(others[0]), before.on(others[0]));
    assert!(placement(&cluster).last_added > before.last_added + 1_000);
    assert!(has_key(&mut cluster, holders[0], "default", "kept"));
}

#[test]
fn a_shard_with_a_majority_of_added_replicas_needs_no_recovery() {
    let mut cluster = Cluster::new(5, Limits::default());
    let (holders, others) = place(&mut cluster);
    (0..2).for_each(|at| move_replica(&mut cluster, holders[at], others[at]));
    let planned = Disks::stop(&mut cluster).plan(&[holders[0], others[0], others[1]]);
    assert_eq!(planned, Err(RecoveryError::HasQuorum));
}

#[test]
fn a_move_that_lost_its_target_and_a_voter_is_recovered_without_loss() {
    let mut cluster = Cluster::new(5, Limits::default());
    let (holders, others) = place(&mut cluster);
    let group = cluster.group();
    cluster.deaf = Some((others[0], group));
    begin_move(&mut cluster, holders[1], others[0]);
    cluster.run_ms(1_000);
    cluster.deaf = None;
    // The survivors are a majority of the log's voters, but not of the goal by which a removal is judged.
    let plan = recover(&mut cluster, &[holders[0], holders[1], others[1]]);
    assert!(plan.raft_groups[&group].has_quorum);
    await_placed(&mut cluster);
    assert!(has_key(&mut cluster, others[1], "default", "kept"));
}

#[test]
fn a_shard_without_any_replica_begins_empty_on_a_disk_that_erased_it() {
    let mut cluster = Cluster::new(7, Limits::default());
    let (_, others) = place(&mut cluster);
    let (group, plan) = (cluster.group(), recover(&mut cluster, &others));
    assert!(plan.inspections.iter().all(|found| found.own_replicas[&group].state == ReplicaState::Erasing));
    assert!(plan.keyspaces[0].has_quorum && plan.keyspaces[1].is_empty);
    await_placed(&mut cluster);
    assert!(!has_key(&mut cluster, others[0], "default", "kept"));
    assert!(cluster.call(others[0], put("new", "1")).unwrap().receipt.revision > Some(plan.jump));
}

#[test]
fn a_data_node_becomes_a_voter_only_if_no_voter_survives() {
    let (voter, data) = (NodeId(0), NodeId(3));
    for (survivors, state) in [(&[voter, data][..], NodeState::Data), (&[data][..], NodeState::Active)] {
        let mut cluster = Cluster::new(3, Limits::default());
        place(&mut cluster);
        let addresses = NodeAddresses { peer: Some("node3:7500".to_owned()), ..NodeAddresses::default() };
        cluster
            .change_nodes(voter, TopologyChange::AddData { node: data, addresses, invitation: INVITATION })
            .unwrap();
        cluster.boot_applicant(data, INVITATION);
        cluster.run_until("it is a data node", |cluster| {
            cluster.topology().in_state(NodeState::Data).count() == 1
        });
        move_replica(&mut cluster, voter, data);
        recover(&mut cluster, survivors);
        assert_eq!(cluster.topology().nodes[&data].state, state);
        for node in survivors {
            assert!(has_key(&mut cluster, *node, "default", "kept"));
            cluster.call(*node, put("new", "1")).unwrap();
        }
    }
}
