//! The placement of a restored keyspace.
//!
//! A balanced keyspace keeps its number of replicas, as far as the cluster has nodes. A keyspace that is balanced in
//! the cluster stays so, even if the backup is from before its conversion.

use cli_support::{client::Call, failure::Failure};
use quorate::{
    Client, Read,
    api::nodes::{Membership, Node},
};
use types::{
    Contract,
    contract::{OnPartition, Placement, Replication},
    limits::PLACED_REPLICAS_MIN,
};

/// Number of the nodes that can get shards of a balanced keyspace.
///
/// # Errors
/// If no majority responds.
pub async fn hosts(client: &Client) -> Result<u32, Failure> {
    let listed = client.nodes_in_detail(false).read(Read::Strong).send().await?.into_result();
    let is_host = |node: &&Node| match node.membership {
        Membership::Voter => true,
        Membership::Learner => listed.data_nodes.contains(&node.node) && !node.changing,
        _ => false,
    };
    Ok(listed.cluster.nodes.iter().filter(is_host).count() as u32)
}

/// A balanced contract for a cluster with this many [`hosts`]. With too few, the keyspace is on all voters.
pub fn fitted(saved: Contract, hosts: u32) -> Contract {
    if hosts < PLACED_REPLICAS_MIN {
        return Contract { placement: Placement::Voters, replicas: None, ..saved };
    }
    Contract { replicas: saved.replicas.map(|replicas| replicas.min(hosts)), ..saved }
}

/// A contract with the placement of an existing keyspace, if the contract allows that.
pub fn of_existing(contract: Contract, existing: Option<Contract>) -> Contract {
    let can_be_placed =
        contract.replication == Replication::Raft && contract.on_partition != OnPartition::Degrade;
    match existing.filter(|existing| can_be_placed && (existing.is_placed() || contract.is_placed())) {
        Some(existing) => Contract {
            placement: existing.placement,
            replicas: existing.replicas.filter(|_| existing.is_placed()),
            ..contract
        },
        None => contract,
    }
}
