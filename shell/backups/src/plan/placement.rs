//! The placement of a restored keyspace.
//!
//! A balanced keyspace keeps its number of replicas, as far as the cluster has nodes. A keyspace that is balanced in
//! the cluster stays so, even if the backup is from before its conversion.

use types::{
    Contract,
    contract::{OnPartition, Placement, Replication},
    limits::PLACED_REPLICAS_MIN,
};

/// The contract of a cluster with `before` voters, for these `voters`. A keyspace that was on all is on all again.
pub(crate) fn on_voters(saved: Contract, before: u32, voters: u32) -> Contract {
    let replicas = saved.replicas.filter(|replicas| *replicas < before);
    Contract { replicas: replicas.map(|replicas| replicas.min(voters)), ..saved }
}

/// A balanced contract for a cluster with this many hosts. With too few, the keyspace is on all voters.
pub(crate) fn on_hosts(saved: Contract, hosts: u32) -> Contract {
    if hosts < PLACED_REPLICAS_MIN {
        return Contract { placement: Placement::Voters, replicas: None, ..saved };
    }
    Contract { replicas: saved.replicas.map(|replicas| replicas.min(hosts)), ..saved }
}

/// A contract with the placement of an existing keyspace, if the contract allows that.
pub(crate) fn of_existing(contract: Contract, existing: Option<Contract>) -> Contract {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_is_on_as_many_nodes_as_it_can_be() {
        let saved = |replicas| Contract { replicas: Some(replicas), ..Contract::default() };
        for (replicas, nodes, new, expected) in
            [(3, 3, 1, None), (3, 3, 5, None), (1, 1, 3, None), (2, 5, 3, Some(2)), (3, 5, 2, Some(2))]
        {
            assert_eq!(
                on_voters(saved(replicas), nodes, new).replicas,
                expected,
                "{replicas} of {nodes} to {new}"
            );
        }
    }
}
