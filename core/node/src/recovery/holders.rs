//! Paxos and leaderless keyspaces in a recovery: the survivors whose copies count, and the erasure of the other copies.
//!
//! A voter that a switch has demoted keeps its rows of these keyspaces, but takes part in no later quorum. With a quorum
//! of the present holders, newer writes supersede these rows. Without it, old values and deleted keys would return.
//!
//! Guarantee G-PROMOTION-EMPTIES: a promotion leaves each of these keyspaces empty, as the status and the plan state.

use std::collections::BTreeSet;

use storage::{GroupState, ReadRows, RecoveredWal, Store, StoreError, WriteRows};
use types::{GroupId, NodeId, Replica, Topology, contract::Replication};

use super::{Inspection, KeyspaceSummary, Plan, disks, plan::PlanRules, promotion};

/// Number of keys that an erasure lists at once.
const KEYS_PER_PAGE: usize = 4_096;

/// The effect of a recovery on a keyspace without a log.
#[derive(Clone, Debug)]
pub(super) struct HolderPlan {
    /// Whether the survivors are a quorum of each shard.
    pub has_quorum: bool,
    /// Whether a shard keeps no copy.
    pub is_empty: bool,
    /// The survivors that erase their rows of the keyspace.
    pub erased: Vec<NodeId>,
    /// Those of these survivors that have been holders.
    pub former_holders: Vec<NodeId>,
}

/// Plans a keyspace without a log. `topology` is that of the meta group's source.
pub(super) fn plan(
    keyspace: &KeyspaceSummary,
    topology: &Topology,
    survivors: &[Inspection],
    meta_has_quorum: bool,
    rules: PlanRules,
) -> HolderPlan {
    let KeyspaceSummary { name, contract, fixed_replicas, .. } = keyspace;
    let intact = survivors.iter().filter(|found| !disks::is_old_copy(found, survivors));
    let intact = BTreeSet::from_iter(intact.map(|found| found.replica.node));
    // Without its quorum, the meta group may not know the last holders.
    let has_quorum = meta_has_quorum
        && keyspace.groups().all(|group| {
            let shard = topology.shard_replicas(name, group, *contract, *fixed_replicas, None);
            shard.judge(&[], &intact).spare_nodes.is_some()
        });
    let is_promotion = promotion::is_promotion(topology, survivors);
    let has_held = |group, disk: &Replica| topology.has_held(group, *fixed_replicas, *disk);
    // A switch makes a node a holder before that node has the data.
    let is_arriving = |group, disk: &Replica| {
        topology.stages.last().is_some_and(|stage| stage.replicas.contains(disk))
            && !topology.returns_by_switch(group, *disk)
            && !topology.first_holders(group, *fixed_replicas).contains(disk)
    };
    let has_data = |disk| keyspace.groups().any(|group| has_held(group, disk) && !is_arriving(group, disk));
    let is_half_moved =
        topology.is_switching() && topology.is_moving && !survivors.iter().any(|it| has_data(&it.replica));
    // A leaderless replica on a standby node follows the holders, so it is as good as any lagging copy. Only a promotion
    // erases it: the keyspace is then empty whatever the past of the standby nodes was.
    let is_outdated = |disk: &Replica| {
        is_promotion
            || is_half_moved
            || contract.replication == Replication::Paxos
                && (topology.is_standby(disk.node) || topology.returns_by_switch(keyspace.group, *disk))
    };
    let (erased, kept): (Vec<Replica>, Vec<Replica>) = survivors
        .iter()
        .map(|found| found.replica)
        .partition(|disk| rules == PlanRules::Current && !has_quorum && is_outdated(disk));
    let former = erased.iter().filter(|disk| keyspace.groups().any(|group| has_held(group, disk)));
    HolderPlan {
        has_quorum,
        is_empty: keyspace.groups().any(|group| !kept.iter().any(|disk| has_held(group, disk))),
        former_holders: former.map(|disk| disk.node).collect(),
        erased: erased.iter().map(|disk| disk.node).collect(),
    }
}

/// Erases the copies that a plan names for this node. The change takes effect with the recovery's checkpoint.
pub(super) fn erase(
    store: &mut Store,
    log: &RecoveredWal,
    plan: &Plan,
    own: NodeId,
) -> Result<(), StoreError> {
    types::planted!(if types::Planted::EarlierLifeReturns.is_planted() {
        return Ok(());
    });
    let is_erased = |keyspace: &&KeyspaceSummary| {
        plan.keyspaces.iter().any(|planned| planned.group == keyspace.group && planned.erased.contains(&own))
    };
    let mut groups = plan.summaries().iter().filter(is_erased).flat_map(KeyspaceSummary::groups);
    groups.try_for_each(|group| erase_group(store, log, group))
}

fn erase_group(store: &mut Store, log: &RecoveredWal, group: GroupId) -> Result<(), StoreError> {
    let state = store.state(group);
    let logged = log.groups.get(&group).map_or(0, |own| own.start.index + own.entries.len() as u64);
    if state.applied_index == 0 && logged == 0 {
        return Ok(());
    }
    let mut start = Vec::new();
    loop {
        let mut keys = Vec::new();
        store.scan_meta(group, &start, None, &mut |key, _| {
            keys.push(key.to_vec());
            keys.len() < KEYS_PER_PAGE
        })?;
        keys.iter().for_each(|key| store.delete(group, key));
        let Some(last) = keys.pop() else { break };
        start = last;
    }
    // A starting node drops a log that ends before its checkpoint.
    let index = state.applied_index.max(logged) + 1;
    let applied_term = state.applied_term.max(1);
    store.set_state(
        group,
        GroupState { applied_index: index, applied_term, revision: index, ..GroupState::default() },
    );
    Ok(())
}
