//! The placer: a pure function from the placements of shards and the nodes' reports to the next placements. The leader
//! of the meta group writes its result, and any later leader continues from the rows.
//!
//! Guarantee G-PLACER-SETTLES: once the nodes stop changing and failing, the moves end. Each shard then spans the most
//! zones, and the nodes of a zone have equal numbers of replicas, give or take one.
//!
//! | module | content |
//! |---|---|
//! | `layout` | the nodes' counts while a plan grows, and the guard of each move |
//! | `disks` | the room on each disk |
//! | `finish` | the later steps of the moves under way |
//! | `repair`, `balance`, `leaders`, `standby` | the rules, in their order |
//! | `orders` | the first members of a new keyspace, and an operator's move |
//! | `explain` | the status for operators |

mod balance;
mod disks;
mod explain;
mod finish;
mod layout;
mod leaders;
mod orders;
mod repair;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Contract, GroupId, NodeId, Replica, Topology,
    topology::{ReplicaReport, ShardPlacement, StorageReport},
};

use self::layout::Layout;
pub use self::{
    explain::{removal_warnings, status},
    layout::COPIES_MAX,
    orders::{first_members, moved},
};
use crate::directory::{META_NAME, Placements};

/// One node's knowledge of the others.
#[derive(Clone, Debug, Default)]
pub struct PlacerFacts {
    /// The nodes that respond.
    pub reachable: BTreeSet<NodeId>,
    /// The nodes that have been silent for `repair_after_s`.
    pub dead: BTreeSet<NodeId>,
    /// The nodes that respond, and have no room for entries.
    pub exhausted: BTreeSet<NodeId>,
    /// The last report of each node that responds.
    pub storage: BTreeMap<NodeId, StorageReport>,
    /// The known leaders, which only the status shows.
    pub leaders: BTreeMap<GroupId, NodeId>,
}

impl PlacerFacts {
    fn report(&self, group: GroupId, member: Replica) -> Option<&ReplicaReport> {
        let reports = &self.storage.get(&member.node)?.replicas;
        let at = reports.binary_search_by_key(&group, |report| report.group).ok()?;
        Some(&reports[at]).filter(|report| report.member == member.id)
    }

    fn is_caught_up(&self, group: GroupId, member: Replica) -> bool {
        self.report(group, member).is_some_and(|report| report.is_caught_up)
    }
}

/// A balanced keyspace.
#[derive(Clone, Debug)]
pub struct PlacedKeyspace<'a> {
    /// The name.
    pub name: &'a str,
    /// Group of the first shard.
    pub group: GroupId,
    /// The contract, with everything spelled out.
    pub contract: Contract,
    /// The placement of each shard, in order.
    pub shards: Vec<&'a ShardPlacement>,
}

/// Everything that the placer decides on.
#[derive(Clone, Debug)]
pub struct PlacerInput<'a> {
    /// The nodes.
    pub topology: &'a Topology,
    /// The balanced keyspaces, sorted by name.
    pub keyspaces: Vec<PlacedKeyspace<'a>>,
    /// The zones in which leaders belong, by the name of any Raft keyspace or of the meta group.
    pub lead_in: BTreeMap<&'a str, &'a BTreeSet<String>>,
    /// Whether an operator holds the placer.
    pub is_held: bool,
    /// The state of the nodes.
    pub facts: &'a PlacerFacts,
}

impl<'a> PlacerInput<'a> {
    /// The input for one state of the meta group. Each keyspace is a name, a first group and a contract.
    pub(crate) fn new(
        topology: &'a Topology,
        keyspaces: impl Iterator<Item = (&'a str, GroupId, Contract)> + Clone,
        placed: &'a Placements,
        facts: &'a PlacerFacts,
    ) -> PlacerInput<'a> {
        let groups =
            keyspaces.clone().map(|(name, group, _)| (name, group)).chain([(META_NAME, GroupId::META)]);
        let lead_in =
            groups.filter_map(|(name, group)| Some((name, placed.settings.lead_in.get(&group)?))).collect();
        let keyspaces = keyspaces.filter_map(|(name, group, contract)| {
            let shards = (0..contract.shards).map(|shard| placed.shards.get(&group.shard(shard)));
            Some(PlacedKeyspace { name, group, contract, shards: shards.collect::<Option<_>>()? })
        });
        PlacerInput {
            topology,
            keyspaces: keyspaces.collect(),
            lead_in,
            is_held: placed.settings.is_held,
            facts,
        }
    }
}

/// The next placements of the shards that take a step. They fit into one transaction.
pub fn plan(input: &PlacerInput<'_>) -> BTreeMap<GroupId, ShardPlacement> {
    let shards = planned(input).shards.into_iter().filter(layout::Shard::has_step);
    shards.map(|shard| (shard.group, shard.placement.into_owned())).collect()
}

fn planned<'a>(input: &'a PlacerInput<'a>) -> Layout<'a> {
    let mut layout = Layout::new(input);
    layout.finish_moves();
    layout.repair();
    layout.relieve_disks();
    layout.spread_over_zones();
    layout.balance_replicas();
    layout.balance_leaders();
    layout.place_standby();
    layout
}
