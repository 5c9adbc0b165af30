//! The placements of all shards, as the meta group has committed them, and the checks of their changes.

mod balance;
mod erasure;

use std::collections::{BTreeMap, BTreeSet};

use node::{Node, NodeEvent, Output};
use types::{
    GroupId, NodeId, Replica, ReplicaId,
    contract::Replication,
    topology::{ReplicaState, ShardPlacement},
};

pub(crate) use self::{balance::staying_nodes, erasure::LastCopy};
use crate::{
    checks::{invariants::CheckOutcome, moves::lasting_learners, oracle::Oracle},
    machine::{host::disk_of, summaries::PlacementSummary},
    world::{
        World,
        failure::Violation,
        plan::{KEYSPACES, SHARDS},
    },
};

/// A placed shard of a living keyspace.
#[derive(Clone, Debug)]
pub struct PlacedShard {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the shard in its keyspace.
    pub number: u32,
    /// Number of replicas that the contract demands.
    pub replicas: usize,
    /// The newest placement.
    pub row: ShardPlacement,
}

impl PlacedShard {
    /// Returns the nodes that should vote.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.row.in_state(ReplicaState::Voter).map(|member| member.node)
    }
}

/// The placed shards, by their groups.
type Shards = BTreeMap<GroupId, PlacedShard>;

/// Everything that is known about the placed shards.
#[derive(Debug, Default)]
pub struct Placements {
    /// The shards at `revision`.
    pub shards: Shards,
    /// The newest revision of the meta group that any node has applied.
    revision: u64,
    /// Virtual time of the last change of a placement, in microseconds.
    changed_us: u64,
    /// The nodes that have had a voter in every placement of each shard, also of a deleted shard.
    steady: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// The members that were marked as erasing.
    retired: BTreeSet<(GroupId, ReplicaId)>,
    /// The members that their nodes have erased.
    erased: BTreeSet<(GroupId, ReplicaId)>,
    /// The members that their placements no longer name.
    dropped: BTreeSet<(GroupId, ReplicaId)>,
    /// The byte of a segment that a fault has damaged on all replicas but one.
    pub(crate) last_copy: Option<LastCopy>,
}

impl Placements {
    /// Returns a shard that has a replica on this disk, and does not erase it. Standby replicas count only if the disk
    /// `is_removed`.
    pub fn needs(&self, disk: Replica, is_removed: bool) -> Option<GroupId> {
        self.shards.iter().find_map(|(group, shard)| {
            let replica = shard.row.on(disk.node)?;
            let may_stay = replica.state == ReplicaState::Erasing
                || replica.state == ReplicaState::Standby && !is_removed;
            (disk_of(replica.member.id) == disk.id && !may_stay).then_some(*group)
        })
    }

    /// Begins anew with the placements that a recovery writes at this revision.
    pub fn on_recovery(&mut self, revision: u64) {
        *self = Placements { revision: revision - 1, ..Placements::default() };
    }
}

/// Returns the meta group and all Raft shards that a node knows of, with or without a replica.
pub(crate) fn raft_groups(node: &Node) -> BTreeSet<GroupId> {
    let known = node.known_keyspaces().unwrap_or_default();
    let with_log = known.iter().filter(|keyspace| keyspace.contract.replication == Replication::Raft);
    let shards =
        with_log.flat_map(|keyspace| (0..keyspace.contract.shards).map(|shard| keyspace.group.shard(shard)));
    shards.chain([GroupId::META]).collect()
}

/// Whether a node must run a replica of a Raft group while nothing moves.
pub(crate) fn is_holder(node: &Node, group: GroupId) -> bool {
    let own = node.own_replica().node;
    match node.placement(group) {
        Some(row) => row.on(own).is_some(),
        None => {
            !node.topology().is_data(own)
                || lasting_learners(node.topology(), group).iter().any(|it| it.node == own)
        }
    }
}

fn placed_shards(node: &Node) -> Option<Shards> {
    let mut shards = Shards::new();
    for keyspace in node.known_keyspaces().ok()?.iter().filter(|keyspace| keyspace.contract.is_placed()) {
        for number in 0..keyspace.contract.shards {
            let (group, replicas) = (keyspace.group.shard(number), keyspace.contract.replicas? as usize);
            let row = node.placement(group)?.clone();
            shards.insert(group, PlacedShard { keyspace: keyspace.name.clone(), number, replicas, row });
        }
    }
    Some(shards)
}

impl Oracle {
    /// Whether a node may leave a weak read to another node: it has not always had a replica, and the other had one.
    pub fn may_pass_on(&self, group: GroupId, asked: NodeId, served_by: NodeId) -> bool {
        let lacks_replica = || match self.placements.steady.get(&group) {
            Some(steady) => !steady.contains(&asked),
            None => self.membership.topologies().rev().any(|topology| topology.is_data(asked)),
        };
        asked != served_by && lacks_replica() && self.last_member(group, served_by).is_some()
    }

    /// Returns the replicas to check after a poll. If the groups that were `active` before it are given, other groups
    /// count only if they have clients or outputs. The cost then does not grow with the number of idle shards.
    pub fn groups_to_check(
        &self,
        node: &Node,
        active: Option<BTreeSet<GroupId>>,
        outputs: &[Output],
    ) -> Vec<GroupId> {
        let Some(mut groups) = active else { return node.groups() };
        let used = KEYSPACES.into_iter().filter_map(|name| self.catalog.group(name));
        groups.extend(used.flat_map(|first| (0..SHARDS).map(move |shard| first.shard(shard))));
        groups.insert(GroupId::META);
        for output in outputs {
            match output {
                Output::Send { message, .. } => groups.extend([GroupId(message.group)]),
                Output::Write(batch) => groups.extend(batch.groups.iter().map(|write| write.group)),
                Output::Event(NodeEvent::GroupStarted { group, .. } | NodeEvent::Role { group, .. }) => {
                    groups.extend([*group])
                }
                _ => {}
            }
        }
        groups.into_iter().filter(|group| node.raft(*group).is_some()).collect()
    }
}

impl World {
    /// Checks the placements that a node is the first to apply, and the replicas that it has erased in a poll.
    pub(crate) fn follow_placements(&mut self, node: NodeId, outputs: &[Output]) -> Result<(), Violation> {
        let process = self.hosts[node.0 as usize].process.as_ref();
        let Some(process) = process.filter(|_| self.plan.placement.is_some()) else { return Ok(()) };
        let revision = process.node.group_state(GroupId::META).revision;
        if revision > self.oracle.placements.revision
            && let Some(shards) = placed_shards(&process.node)
        {
            self.oracle.placements.revision = revision;
            self.on_placements(shards)?;
        }
        for output in outputs {
            if let Output::Event(
                NodeEvent::ReplicaStopped { group, .. } | NodeEvent::ReplicaErased { group, .. },
            ) = output
            {
                self.check_erased(node, *group).unless_left_out()?;
            }
        }
        Ok(())
    }

    fn on_placements(&mut self, shards: Shards) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.oracle.placements.shards, shards);
        let old_row = |group: &GroupId| before.get(group).map(|shard| &shard.row);
        let changed =
            self.oracle.placements.shards.iter().filter(|(group, shard)| old_row(group) != Some(&shard.row));
        let changed: Shards = changed.map(|(group, shard)| (*group, shard.clone())).collect();
        for (group, shard) in &changed {
            self.note(format_args!("group {group} is {}", PlacementSummary(&shard.row)));
            self.oracle.placements.changed_us = self.now_us;
            let first =
                shard.row.in_state(ReplicaState::Voter).filter(|member| disk_of(member.id) == member.id);
            let first: BTreeSet<NodeId> = first.map(|member| member.node).collect();
            let steady = self.oracle.placements.steady.entry(*group).or_insert_with(|| first.clone());
            steady.retain(|node| first.contains(node));
            self.check_replicas(*group, old_row(group), &shard.row)?;
        }
        self.check_moves(&before, &changed).unless_left_out()
    }
}
