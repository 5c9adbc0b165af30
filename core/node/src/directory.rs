//! The keyspaces and nodes that this node knows, as its replica of the meta group has them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use keyspace::{Command, Expect, Keys, Target, restore::REVISIONS_SKIPPED};
use serde::{Deserialize, Serialize};
use storage::{ReadRows, Store};
use types::{
    Contract, GroupId, Guarantee, Members, NodeId, Replica, SessionToken, Topology,
    contract::{Read, Replication},
    shard::{split_successor, successor_name},
    topology::{Holders, NodeState, ReplicaState, ShardPlacement},
};

use crate::{
    api::{Op, Request, locks::needs_leader},
    goal::Goal,
};

/// Name under which the meta group appears in status; no keyspace may have it.
pub const META_NAME: &str = "meta";

/// Prefix of the keys under which the meta group records keyspaces.
pub(crate) const KEYSPACES: &[u8] = b"keyspaces/";

/// Key of the meta group's counter of the transactions that change [`Placements`].
pub(crate) const PLACER_CHANGES: &[u8] = b"placer/changes";

/// Number of groups up to which a session token is left as it is, which saves the lookups for usual tokens.
const SHORT_SESSION_GROUPS_MAX: usize = 32;

/// Distance from the old shards' terms to the first term of the new shards. Kafka's clients ignore a leader with a lower
/// epoch, and the old shards keep electing until the switch.
pub(crate) const TERMS_SKIPPED: u64 = 10_000;

/// An upper bound of the revisions that all reshards of a keyspace have skipped, given the first term of its shards.
pub(crate) fn revisions_skipped(first_term: u64) -> u64 {
    (first_term / TERMS_SKIPPED).saturating_mul(REVISIONS_SKIPPED)
}

/// A keyspace that runs on this node.
#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    /// Group of the first shard.
    pub group: GroupId,
    /// Version of the contract.
    pub version: u64,
    /// Contract, with everything spelled out.
    pub contract: Contract,
    /// The number of replicas if it stays the same while the cluster's size changes.
    pub fixed_replicas: Option<u32>,
    /// Revisions are above this one.
    pub revisions_from: u64,
    /// The term in which its Raft groups begin.
    pub first_term: u64,
    /// Present if its shards replace earlier shards.
    pub lineage: Option<Lineage>,
}

/// The link from the shards of a [reshard](crate::catalog::reshard) to the shards that they replace.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Lineage {
    /// The number in the successor's name.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The revision of the keyspace's record when the reshard began.
    #[prost(uint64, tag = "2")]
    pub replaced_revision: u64,
    /// The term in which the new groups begin.
    #[prost(uint64, tag = "3")]
    pub first_term: u64,
    /// The first group that had this data; `None` for the data of a backup.
    #[prost(uint64, optional, tag = "4")]
    pub origin: Option<u64>,
    /// After the switch: the group of the first shard.
    #[prost(uint64, optional, tag = "5")]
    pub group: Option<u64>,
    /// One bit for each balanced shard that begins with a pin of its nodes.
    #[prost(uint64, tag = "6")]
    pub pinned_shards: u64,
    /// One bit for each balanced shard that begins with a pin of its leader.
    #[prost(uint64, tag = "7")]
    pub pinned_leaders: u64,
    /// Whether the nodes copy the data in passes. Written from cluster version 12 on.
    #[prost(bool, tag = "8")]
    pub is_live: bool,
    /// Whether such a reshard has not prepared its pause yet, so that no client notices it.
    #[prost(bool, tag = "9")]
    pub is_copying: bool,
}

impl Keyspace {
    /// The groups of its shards, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let first = self.group;
        (0..self.contract.shards).map(move |shard| first.shard(shard))
    }

    /// The holders of its groups, unless they use Raft. Acceptors are sorted, and leaderless replicas are in the order
    /// of their weights.
    fn holders(&self, topology: &Topology) -> impl Iterator<Item = (GroupId, Holders)> {
        self.groups().filter(|_| self.contract.replication != Replication::Raft).map(|group| {
            let mut holders = topology.holders(group, self.fixed_replicas);
            if self.contract.replication == Replication::Paxos {
                holders.current.sort_unstable();
                holders.outgoing.sort_unstable();
            }
            (group, holders)
        })
    }
}

/// The choices of operators that no shard's placement records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlacerSettings {
    /// Revision of the row; 0 while there is no row.
    #[serde(skip)]
    pub revision: u64,
    /// Whether the placer begins no moves.
    pub is_held: bool,
    /// Preferred leaders of shards that are on all voters.
    pub leaders: BTreeMap<GroupId, NodeId>,
    /// The zones in which a keyspace's leaders belong, by its first group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lead_in: BTreeMap<GroupId, BTreeSet<String>>,
}

/// The placements of all balanced keyspaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placements {
    /// Revision of the meta group that last changed any of this.
    pub revision: u64,
    pub shards: BTreeMap<GroupId, ShardPlacement>,
    /// The first members of the shards that were balanced from their creation on.
    pub first: BTreeMap<GroupId, Vec<Replica>>,
    pub settings: PlacerSettings,
}

impl Placements {
    /// Adds the shards of a new keyspace. Each list of members begins with the preferred leader.
    pub fn add_first(&mut self, first_group: GroupId, shards: Vec<Vec<Replica>>, lineage: Option<Lineage>) {
        let Lineage { pinned_shards, pinned_leaders, .. } = lineage.unwrap_or_default();
        for (shard, members) in (0_u32..).zip(shards) {
            let Some(leader) = members.first() else { continue };
            let [is_pinned, is_leader_pinned] =
                [pinned_shards, pinned_leaders].map(|bits| (bits >> shard) & 1 == 1);
            let placement = ShardPlacement {
                is_pinned,
                is_leader_pinned,
                ..ShardPlacement::first(&members, leader.node)
            };
            self.shards.insert(first_group.shard(shard), placement);
            self.first.insert(first_group.shard(shard), members);
        }
    }

    /// The members with which any Raft group began.
    pub fn first_members(&self, topology: &Topology, group: GroupId) -> Members {
        self.first.get(&group).cloned().map_or_else(|| topology.first_members(group), Members::first)
    }
}

/// All known keyspaces, by name.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    keyspaces: BTreeMap<String, Keyspace>,
    /// The groups of all these keyspaces.
    groups: BTreeSet<GroupId>,
    /// Number of the successors among these keyspaces.
    successors: usize,
    /// Revision of the meta group up to which every created keyspace is either here or deleted.
    revision: u64,
    topology: Arc<Topology>,
    /// The holders of each Paxos and leaderless group in that topology.
    holders: BTreeMap<GroupId, Holders>,
    /// Only `catalog::placements` changes this.
    pub placed: Placements,
    /// The events that leaders note for the Redis API.
    pub redis_events: redis::EventClasses,
}

impl Directory {
    /// The placement of a shard; `None` unless its keyspace is balanced.
    pub fn placement(&self, group: GroupId) -> Option<&ShardPlacement> {
        self.placed.shards.get(&group)
    }

    /// The shards of all balanced keyspaces, sorted by group.
    pub fn placements(&self) -> impl Iterator<Item = (GroupId, &ShardPlacement)> {
        self.placed.shards.iter().map(|(group, placement)| (*group, placement))
    }

    /// The members with which a Raft group began.
    pub fn first_members(&self, group: GroupId) -> Members {
        self.placed.first_members(&self.topology, group)
    }

    /// The nodes that should have a replica of a Raft group, sorted. Lost and erasing replicas are left out.
    pub fn replica_nodes(&self, group: GroupId) -> Vec<NodeId> {
        if let Some(placement) = self.placement(group) {
            let kept = placement.replicas.iter().filter(|replica| {
                replica.state != ReplicaState::Erasing && !self.topology.is_lost(replica.member)
            });
            return kept.map(|replica| replica.member.node).collect();
        }
        let nodes = self.topology.nodes.iter().filter(|(node, record)| {
            record.state != NodeState::Lost
                && (group == GroupId::META || self.topology.keeps_unplaced(**node))
        });
        nodes.map(|(node, _)| *node).collect()
    }

    /// The preferred leader of a Raft group, if an operator has set it.
    pub fn pinned_leader(&self, group: GroupId) -> Option<NodeId> {
        match self.placement(group) {
            Some(placement) => placement.is_leader_pinned.then_some(placement.preferred_leader),
            None => self.placed.settings.leaders.get(&group).copied(),
        }
    }

    /// The other nodes that may have replicas of the keyspaces on all voters.
    pub fn full_peers(&self, own: NodeId) -> impl Iterator<Item = NodeId> + Clone {
        self.topology.peers_of(own).filter(|peer| !self.topology.is_data(*peer))
    }

    /// The node that should lead a Raft group. A keyspace on all voters prefers those in its zones in turn, or else
    /// all voters if it has several shards.
    pub fn preferred_leader(&self, group: GroupId) -> Option<NodeId> {
        if let Some(placement) = self.placement(group) {
            return Some(placement.preferred_leader);
        }
        let first = GroupId::of_keyspace(group.create_revision()).max(GroupId::META);
        let voters = self.topology.last_stage().iter().map(|voter| voter.node);
        let zones = self.placed.settings.lead_in.get(&first);
        let is_in_zones = |node: &NodeId| {
            zones.is_some_and(|zones| self.topology.zone_of(*node).is_some_and(|zone| zones.contains(zone)))
        };
        let has_zones = voters.clone().any(|node| is_in_zones(&node));
        if !has_zones && (group == GroupId::META || !self.groups.contains(&first.shard(1))) {
            return None;
        }
        let mut candidates = voters.clone().filter(|node| !has_zones || is_in_zones(node));
        let turn =
            (group.create_revision() + group.0 - first.0).checked_rem(candidates.clone().count() as u64)?;
        let chosen = self.placed.settings.leaders.get(&group).copied();
        chosen
            .filter(|node| voters.clone().any(|voter| voter == *node))
            .or_else(|| candidates.nth(turn as usize))
    }

    /// The cluster's nodes.
    pub fn topology(&self) -> &Arc<Topology> {
        &self.topology
    }

    pub fn set_topology(&mut self, topology: Arc<Topology>) {
        self.holders = self.keyspaces.values().flat_map(|keyspace| keyspace.holders(&topology)).collect();
        self.topology = topology;
    }

    /// The holders of a Paxos or leaderless group. Any other group has no holders.
    pub fn holders(&self, group: GroupId) -> &Holders {
        static NONE: Holders =
            Holders { generation: 0, current: Vec::new(), outgoing: Vec::new(), needs_all_outgoing: false };
        self.holders.get(&group).unwrap_or(&NONE)
    }

    /// The holders of all Paxos and leaderless groups.
    pub fn all_holders(&self) -> impl Iterator<Item = &Holders> {
        self.holders.values()
    }

    pub fn get(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.get(name)
    }

    /// The hidden keyspace of a keyspace's running reshard.
    pub fn successor_of(&self, name: &str) -> Option<&Keyspace> {
        if self.successors == 0 {
            return None;
        }
        let (first, keyspace) = self.keyspaces.range(successor_name(name, 0)..).next()?;
        split_successor(first).filter(|(of, _)| *of == name).map(|_| keyspace)
    }

    /// The hidden keyspaces of all running reshards, with their names.
    pub fn successors(&self) -> impl Iterator<Item = (&str, &Keyspace)> {
        self.iter().filter(|(name, _)| split_successor(name).is_some()).take(self.successors)
    }

    /// Whether the reshard that began at this revision of the meta group has ended, and no other needs its pause.
    pub fn has_cancelled(&self, name: &str, reshard: u64) -> bool {
        let is_later = |successor: &Keyspace| successor.group.create_revision() > reshard;
        reshard <= self.revision && self.successor_of(name).is_none_or(is_later) && !self.is_pausing(name)
    }

    /// Whether a reshard has paused a keyspace, or is about to.
    pub fn is_pausing(&self, name: &str) -> bool {
        self.successor_of(name).is_some_and(|own| !own.lineage.is_some_and(|lineage| lineage.is_copying))
    }

    /// Whether this node has followed the beginning of the reshard with this number, if there was one.
    pub fn is_newer_than(&self, number: u64) -> bool {
        number < self.revision
    }

    /// Whether a session may have used shards that have replaced those which this node knows under a name.
    pub fn may_have_switched(&self, name: &str, session: &SessionToken) -> bool {
        let Some((newest, _)) = session.iter().last() else { return false };
        let has_used =
            |first: GroupId| session.iter().any(|(it, _)| it.create_revision() == first.create_revision());
        newest.create_revision() > self.revision
            || self.successor_of(name).is_some_and(|next| has_used(next.group))
    }

    /// The term in which a keyspace's Raft groups begin.
    pub fn first_term(&self, name: &str) -> u64 {
        self.get(name).map_or(0, |own| own.first_term)
    }

    /// Whether a keyspace has replaced its first shards.
    pub fn is_resharded(&self, name: &str) -> bool {
        self.get(name).is_some_and(|own| own.lineage.is_some())
    }

    /// Whether reshards have moved the data of a keyspace's former group into its present shards.
    pub fn has_moved(&self, name: &str, former: GroupId) -> bool {
        self.get(name).and_then(|own| own.lineage?.origin).is_some_and(|origin| origin <= former.0)
            && !types::has_bug!(types::Planted::ReshardHidesLostWrites.is_planted())
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Keyspace> {
        self.keyspaces.get_mut(name)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.keyspaces.contains_key(name)
    }

    pub fn insert(&mut self, name: String, keyspace: Keyspace) {
        self.successors += usize::from(split_successor(&name).is_some());
        self.groups.extend(keyspace.groups());
        self.holders.extend(keyspace.holders(&self.topology));
        self.keyspaces.insert(name, keyspace);
    }

    pub fn remove(&mut self, name: &str) -> Option<Keyspace> {
        let keyspace = self.keyspaces.remove(name)?;
        self.successors -= usize::from(split_successor(name).is_some());
        for group in keyspace.groups() {
            self.groups.remove(&group);
            self.holders.remove(&group);
        }
        Some(keyspace)
    }

    /// The members that a Raft group moves towards.
    pub fn goal(&self, group: GroupId) -> Goal<'_> {
        Goal::new(group, &self.topology, self.placement(group))
    }

    /// Records that the directory has the keyspaces of this revision of the meta group.
    pub fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
    }

    /// Removes the groups of deleted keyspaces from a long token. Frontiers collect such groups forever, and neither
    /// peers nor clients accept a token with more groups than a cluster can have. Returns whether unknown
    /// groups had to be removed too.
    pub fn shorten(&self, session: &mut SessionToken) -> bool {
        if session.groups() <= SHORT_SESSION_GROUPS_MAX {
            return false;
        }
        session.retain(|group| self.groups.contains(&group) || group.create_revision() > self.revision);
        // A client has forged the groups, or this node's list of keyspaces is far behind.
        let is_too_long = session.validate().is_err();
        if is_too_long {
            session.retain(|group| self.groups.contains(&group));
        }
        is_too_long
    }

    /// Every keyspace with its name, in the order of names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Keyspace)> + Clone {
        self.keyspaces.iter().map(|(name, keyspace)| (name.as_str(), keyspace))
    }

    pub fn values(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.values()
    }

    pub fn len(&self) -> usize {
        self.keyspaces.len()
    }

    /// Whether a group is a shard of a Raft keyspace.
    pub fn is_raft_shard(&self, group: GroupId) -> bool {
        self.groups.contains(&group) && !self.holders.contains_key(&group)
    }

    /// The keyspace of a group.
    pub fn of_group(&self, group: GroupId) -> Option<&Keyspace> {
        self.values().find(|keyspace| keyspace.groups().any(|own| own == group))
    }

    /// Whether a group belongs to a deleted keyspace, according to the meta group's state in `store`.
    pub fn is_deleted(&self, store: &Store, group: GroupId) -> bool {
        group != GroupId::META
            && !self.groups.contains(&group)
            && group.create_revision() <= store.state(GroupId::META).revision
    }

    /// Keyspace, number and group of each shard with this kind of replication.
    pub fn shards_with(&self, replication: Replication) -> impl Iterator<Item = (&str, u32, GroupId)> {
        let keyspaces = self.iter().filter(move |(_, own)| own.contract.replication == replication);
        keyspaces
            .flat_map(|(name, own)| (0..).zip(own.groups()).map(move |(shard, group)| (name, shard, group)))
    }

    /// The contract of a request's keyspace; the default one if the keyspace is not known.
    pub fn contract_of(&self, request: &Request) -> Contract {
        self.get(&request.keyspace).map(|keyspace| keyspace.contract).unwrap_or_default()
    }

    /// Whether every replica of a keyspace takes writes.
    pub fn is_leaderless(&self, name: &str) -> bool {
        self.get(name).is_some_and(|keyspace| keyspace.contract.replication == Replication::Leaderless)
    }

    /// The level that a read requests, or else the default of its keyspace's contract.
    pub fn read_level(&self, request: &Request) -> Read {
        if matches!(&request.op, Op::Query(query) if needs_leader(query)) {
            return Read::Strong;
        }
        let of_contract = self.get(&request.keyspace).map_or(Read::Strong, |keyspace| keyspace.contract.read);
        request.options.read.unwrap_or(of_contract)
    }

    /// The guarantee requested by a request to a Raft group or a Paxos keyspace.
    pub fn requested(&self, request: &Request) -> Guarantee {
        match request.op {
            Op::Query(_) => self.read_level(request).guarantee(),
            Op::Redis(ref op) if op.as_read().is_some() => self.read_level(request).guarantee(),
            _ => Guarantee::Linearizable,
        }
    }
}

/// Whether a change to the meta group creates a keyspace.
pub(crate) fn creates_keyspace(command: &Command) -> bool {
    match command {
        Command::Put { key, expect: Expect::Absent, .. } => key.starts_with(KEYSPACES),
        Command::Txn(txn) => txn.compares.first().is_some_and(|absent| {
            absent.target == Target::ModRevision(0)
                && matches!(&absent.keys, Keys::One(key) if key.starts_with(KEYSPACES))
        }),
        _ => false,
    }
}
