//! The recovery of placed shards: which replicas a survivor has, and the placement with which a shard continues.
//!
//! A survivor's checkpoint of the meta group names the members whose data is on its disk, because a node starts and
//! erases added replicas only by that checkpoint. A replica that is `erasing` there may be incomplete, and is never read.

use std::collections::BTreeMap;

use storage::{RecoveredWal, Store, wal::RecoveredGroup};
use types::{
    GroupId, Replica, ReplicaId, Topology,
    topology::{PlacedReplica, ReplicaState, ShardPlacement},
};

use super::{Inspection, StoppedNode};
use crate::{
    api::Fatal,
    catalog::{self, placements, topology},
    directory::Placements,
};

/// The replicas of placed shards on one disk.
pub(super) type OwnReplicas = BTreeMap<GroupId, PlacedReplica>;

/// The placements in the meta group's state.
pub(super) fn read(store: &Store, topology: &Topology) -> Result<Placements, Fatal> {
    placements::read(store, &catalog::keyspaces(topology, store)?)
}

/// The replicas in a node's checkpoint. No entry of the meta group's log may be applied yet.
pub(super) fn own_replicas(node: &StoppedNode) -> Result<OwnReplicas, Fatal> {
    let topology = topology::read(&node.store, &node.founders)?;
    let shards = read(&node.store, &topology)?.shards.into_iter();
    Ok(shards.filter_map(|(group, shard)| Some((group, on_disk(&shard, &topology, node.own())?))).collect())
}

/// A shard's replica on a disk.
fn on_disk(shard: &ShardPlacement, topology: &Topology, disk: Replica) -> Option<PlacedReplica> {
    shard.on(disk.node).filter(|replica| topology.disk_of(replica.member) == disk)
}

/// Whether the erasure of a node's replica may have begun.
pub(super) fn is_erasing(own: &OwnReplicas, group: GroupId) -> bool {
    own.get(&group).is_some_and(|replica| replica.state == ReplicaState::Erasing)
}

/// A survivor's replica of a placed shard. `known` is the meta group's source, whose placement is the newest.
pub(super) fn replica_of(survivor: &Inspection, known: &Inspection, group: GroupId) -> Option<PlacedReplica> {
    let listed = on_disk(known.placements.get(&group)?, &known.topology, survivor.replica);
    let own = survivor.own_replicas.get(&group).copied();
    if is_erasing(&survivor.own_replicas, group) {
        return own;
    }
    if !survivor.raft_groups.contains_key(&group) {
        return listed;
    }
    // A replica with data may be the last one. It drains again, unless it stays.
    let member = own.map_or(survivor.replica, |own| own.member);
    let staying = listed.filter(|listed| listed.member == member && listed.state.stays());
    staying.or(Some(PlacedReplica { member, state: ReplicaState::Leaving }))
}

/// The placement of a shard with these surviving replicas, sorted. The source votes, and so do leaving replicas and
/// those on promoted nodes, up to the number of `wanted` voters.
/// The lost nodes may have added further members, so their numbers `jump`.
pub(super) fn placement(
    before: &ShardPlacement,
    mut replicas: Vec<PlacedReplica>,
    source: Replica,
    wanted: usize,
    jump: u32,
    topology: &Topology,
) -> ShardPlacement {
    let last_added = before.last_added + jump;
    let kept =
        replicas.iter().find(|own| own.member.node == source.node && own.state != ReplicaState::Erasing);
    let member =
        kept.map_or(Replica { id: ReplicaId::of_added(source.id, last_added), ..source }, |own| own.member);
    replicas.retain(|replica| replica.member.node != source.node);
    replicas.push(PlacedReplica { member, state: ReplicaState::Voter });
    replicas.sort_unstable_by_key(|replica| replica.member);
    let voters = replicas.iter().filter(|replica| replica.state == ReplicaState::Voter).count();
    let leaving = replicas.iter_mut().filter(|replica| {
        matches!(replica.state, ReplicaState::Leaving | ReplicaState::Standby)
            && !topology.is_standby(replica.member.node)
    });
    leaving.take(wanted.saturating_sub(voters)).for_each(|replica| replica.state = ReplicaState::Voter);
    let mut after = ShardPlacement { replicas, last_added, moving: None, ..before.clone() };
    if after.voters().all(|node| node != before.preferred_leader) {
        (after.preferred_leader, after.is_leader_pinned) = (source.node, false);
    }
    after
}

/// Removes the remains of an erasing replica, so that its shard can begin anew on this disk.
pub(super) fn finish_erasure(store: &mut Store, log: &RecoveredWal, shard: GroupId) -> Result<(), Fatal> {
    // A provisional log has all its rows until its reset is durable, and a recovery cannot write that reset.
    let is_reset = |group: &GroupId| log.groups.get(group) == Some(&RecoveredGroup::default());
    for group in Some(shard.provisional_log()).filter(is_reset).into_iter().chain([shard]) {
        while let Some(job) = store.begin_reclaim(group) {
            if store.finish_reclaim(job.run()?).is_some() {
                break;
            }
        }
    }
    Ok(())
}
