//! Read-only access to a node: for status, metrics, doors and the simulator's checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use leaderless::Replica;
use raft_group::RaftGroup;
use storage::{GroupState, ReadRows, ScrubJob, StoreError};
use types::{Degraded, GroupId, NodeId, Now, Problem, Topology, contract::Replication};

use super::Node;
use crate::{
    api::{
        Fatal,
        catalog::{Fact, KeyspaceInfo},
        lost_writes::LostItem,
        space_level::SpaceLevel,
        superseded::SupersededPage,
    },
    backup, catalog,
    members::suspicion::PeerStatus,
    problems,
    raft::{compare::ComparisonResult, lost_writes, slow_log::LogStatus},
    status::{NodeStatus, RemoteShard},
};

impl Node {
    /// The applied rows of all groups, for checks.
    pub fn rows(&self) -> &dyn ReadRows {
        self.disk.store()
    }

    /// The node's full status.
    pub fn status(&self, now: Now) -> NodeStatus {
        let Node { config, directory, engines, peers, .. } = self;
        let store = self.disk.store();
        let group_status = |id| crate::status::GroupStatus {
            open_transactions: self.ledger.with(|ledger| ledger.open_transactions(id)),
            ..engines.group_status(now, config, directory, store, peers, id)
        };
        let groups = Vec::from_iter(engines.raft.ids().into_iter().map(group_status));
        let (shards, conditions) = self.observe(now, &groups);
        NodeStatus {
            node: self.config.node,
            members: self.members(),
            timing: self.config.timing,
            groups,
            shards,
            conditions,
            remote_shards: self.remote_shards(),
            reshards: self.reshards(),
            leaderless: engines.leaderless_status(now, directory, store),
            paxos: engines.paxos_status(directory, store, peers),
            idempotency: self.idempotency_status(now),
            pending_requests: self.router.len() as u64,
            disk_has_space: self.disk.room() == SpaceLevel::Everything,
            disk: self.disk.status(now, config),
            lost_writes: self.engines.raft.lost_writes(),
            lost_items: self.engines.raft.lost_items(),
            hlc: self.clock.last(),
            hlc_refused: self.clock.refused(),
            clock: self.wall_clocks.status(now, config, directory.topology()),
            peers: self.peers_heard(now),
            log: self.log_status(now),
            scrub: self.scrub_status(now),
            upgrade: self.catalog.upgrade_status(now, config, directory.topology()),
            change_waits: self.change_waits(now),
            placer: self.recent_placer_status(now),
            standby: self.standby_status(now),
        }
    }

    fn remote_shards(&self) -> Vec<RemoteShard> {
        let shards =
            self.directory.shards_with(Replication::Raft).filter(|(.., group)| !self.has_replica(*group));
        let remote = |(keyspace, shard, group): (&str, u32, GroupId)| {
            let (leader, term) = self.leader_of(group).unzip();
            RemoteShard { keyspace: keyspace.to_owned(), shard, leader, term }
        };
        shards.map(remote).collect()
    }

    /// The shards of each keyspace in order: their groups, and the nodes with their replicas.
    pub fn shard_holders(&self) -> BTreeMap<String, Vec<(GroupId, Vec<NodeId>)>> {
        let keyspaces = self.directory.iter().map(|(name, keyspace)| {
            let shards =
                keyspace.groups().map(|group| (group, backup::holders(&self.directory, keyspace, group)));
            (name.to_owned(), shards.collect())
        });
        keyspaces.collect()
    }

    /// The time that the node uses when its own clocks show `own`. A majority may overrule its wall clock.
    pub fn corrected(&self, own: Now) -> Now {
        self.wall_clocks.corrected(own, &self.config, self.directory.topology())
    }

    /// A time of day that a majority of the wall clocks has reached; `None` until a majority is measured.
    pub fn reached_wall_ms(&self, own: Now) -> Option<u64> {
        self.peers.wall_bounds(own).map(|bounds| bounds.earliest_ms)
    }

    /// The last comparison of a group's replicas.
    pub fn compared(&self, now: Now, group: GroupId) -> Option<ComparisonResult> {
        self.engines.raft.compared(now, group)
    }

    /// Status of this node's log.
    pub fn log_status(&self, now: Now) -> LogStatus {
        let hand_overs = self.engines.raft.hand_overs();
        LogStatus {
            sync_us: self.disk.log_sync_us(now, &self.config),
            hand_overs: hand_overs.count,
            last_hand_over_ms: hand_overs.last_ms.map(|at_ms| now.mono_ms.saturating_sub(at_ms)),
        }
    }

    /// Keyspaces with a shard that has had no leader for `no_quorum_after_ms`. Waiting clients must be notified.
    pub fn without_leader(&self, now: Now) -> BTreeSet<String> {
        self.shards_without_leader(now).into_values().map(str::to_owned).collect()
    }

    /// Groups that have had no leader for `no_quorum_after_ms`, with the names of their keyspaces.
    pub fn shards_without_leader(&self, now: Now) -> BTreeMap<GroupId, &str> {
        types::planted!(if self.config.has_bug(types::Planted::NoLeaderUnsaid) {
            return BTreeMap::new();
        });
        let lost = self.overdue_elections(now);
        if lost.is_empty() {
            return BTreeMap::new();
        }
        let shards = self
            .directory
            .iter()
            .flat_map(|(name, keyspace)| keyspace.groups().map(move |group| (group, name)));
        shards.filter(|(group, _)| lost.contains(group)).collect()
    }

    /// This node's list of superseded writes after a position. It may lack writes that this node has not heard of yet.
    ///
    /// # Errors
    /// Outer: the store cannot be read, and the node must stop. Inner: the keyspace has no such list here.
    pub fn known_superseded(
        &self,
        name: &str,
        after: &[u8],
    ) -> Result<Result<SupersededPage, Problem>, Fatal> {
        match self.directory.get(name) {
            Some(keyspace) => self.engines.leaderless.superseded(
                self.disk.store(),
                &self.config,
                &self.directory,
                keyspace,
                after,
            ),
            None => Ok(Err(problems::keyspace_not_found(name))),
        }
    }

    /// Status of the other members.
    pub fn peers_heard(&self, now: Now) -> Vec<PeerStatus> {
        self.peers.status(now, self.directory.topology().peers_of(self.config.node))
    }

    /// Every keyspace, as this node's replica of the meta group has it now: perhaps not the newest.
    ///
    /// # Errors
    /// When the replica cannot be read, or not be understood: then this node cannot run.
    pub fn known_keyspaces(&self) -> Result<Vec<KeyspaceInfo>, Fatal> {
        if self.is_joining() {
            return Ok(Vec::new());
        }
        catalog::keyspaces(self.directory.topology(), self.disk.store())
    }

    /// Every fact, by name, as this node's replica of the meta group has it now.
    ///
    /// # Errors
    /// When the replica cannot be read.
    pub fn facts(&self) -> Result<BTreeMap<String, Fact>, Fatal> {
        Ok(catalog::facts::all(self.disk.store())?)
    }

    /// A revision that changes whenever [`Node::facts`] may have changed.
    pub fn facts_revision(&self) -> u64 {
        self.disk.store().state(GroupId::META).revision
    }

    /// The cluster version, which decides the formats that may be written now. It comes from this node's replica of the
    /// meta group, so it may lag behind other nodes, but never exceeds the cluster's version.
    pub fn cluster_version(&self) -> u32 {
        self.catalog.cluster_version()
    }

    /// The list of lost writes, as this node's replica of the meta group has it now: perhaps not the newest.
    ///
    /// # Errors
    /// When the replica cannot be read, with the reason.
    pub fn known_lost(&self) -> Result<Vec<LostItem>, String> {
        lost_writes::list(self.disk.store()).map_err(|error| error.to_string())
    }

    /// Time and reason of the degradation of a shard's replica on this node, while it lasts.
    pub fn degraded(&self, group: GroupId) -> Option<&Degraded> {
        self.engines.degraded(group)
    }

    /// All members, this node included.
    pub fn members(&self) -> Vec<NodeId> {
        self.directory.topology().node_ids().collect()
    }

    /// The cluster's nodes, as this node's replica of the meta group has them: perhaps not the newest.
    pub fn topology(&self) -> &Arc<Topology> {
        self.directory.topology()
    }

    /// The placement of a shard in this node's replica of the meta group; `None` unless its keyspace is balanced.
    pub fn placement(&self, group: GroupId) -> Option<&types::topology::ShardPlacement> {
        self.directory.placement(group)
    }

    /// This node on its disk.
    pub fn own_replica(&self) -> types::Replica {
        self.config.own()
    }

    /// Groups that run on this node, meta first.
    pub fn groups(&self) -> Vec<GroupId> {
        self.engines.raft.ids()
    }

    /// Raft and Paxos shards that the next poll visits. The others are idle until an input concerns them.
    pub fn active_groups(&self) -> BTreeSet<GroupId> {
        let raft = self.engines.raft.active().map(|group| group.id());
        raft.chain(self.engines.due_fallbacks()).chain(self.engines.paxos.due()).collect()
    }

    /// Whether this node's replica of a Raft group relies on leader lists instead of the group's heartbeats.
    pub fn is_asleep(&self, group: GroupId) -> bool {
        self.engines.raft.get(group).is_some_and(|group| group.is_asleep())
    }

    /// Groups of leaderless keyspaces with a replica on this node.
    pub fn leaderless_groups(&self) -> Vec<GroupId> {
        self.engines.leaderless.groups()
    }

    /// This node's replica of a group of a leaderless keyspace, for status and checks.
    pub fn leaderless_replica(&self, group: GroupId) -> Option<&Replica> {
        self.engines.leaderless.replica(group)
    }

    /// Groups of Paxos keyspaces with an acceptor on this node.
    pub fn paxos_groups(&self) -> Vec<GroupId> {
        self.engines.paxos.groups()
    }

    /// Groups with rows in the state store, including groups of deleted keyspaces that are not removed yet.
    pub fn stored_groups(&self) -> Vec<GroupId> {
        self.disk.store().groups()
    }

    /// A group's consensus state, for status and checks.
    pub fn raft(&self, group: GroupId) -> Option<&RaftGroup> {
        self.engines.raft.get(group).map(|group| group.raft())
    }

    /// A group's applied state.
    pub fn group_state(&self, group: GroupId) -> GroupState {
        self.disk.store().state(group)
    }

    /// The group of a keyspace's first shard.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`.
    pub fn keyspace_group(&self, name: &str) -> Result<GroupId, Problem> {
        self.keyspace_groups(name).map(|groups| groups[0])
    }

    /// The group of a keyspace's first shard, if this node knows the keyspace.
    pub fn known_keyspace_group(&self, name: &str) -> Option<GroupId> {
        self.directory.get(name).map(|keyspace| keyspace.group)
    }

    /// The contract of a keyspace, if this node knows the keyspace.
    pub fn known_contract(&self, name: &str) -> Option<types::Contract> {
        self.directory.get(name).map(|keyspace| keyspace.contract)
    }

    /// For each keyspace with data from a reshard: the group of its first shard, and the first group that had the data.
    pub fn origins(&self) -> impl Iterator<Item = (GroupId, GroupId)> {
        self.directory.values().filter_map(|own| Some((own.group, GroupId(own.lineage?.origin?))))
    }

    /// Each keyspace with the number above which its revisions begin.
    pub fn revisions_from(&self) -> impl Iterator<Item = (String, u64)> {
        self.directory.iter().map(|(name, own)| (name.to_owned(), own.revisions_from))
    }

    /// The groups of a keyspace's shards, in order.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`.
    pub fn keyspace_groups(&self, name: &str) -> Result<Vec<GroupId>, Problem> {
        let keyspace = self.directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        Ok(keyspace.groups().collect())
    }

    /// The number above which a group's revisions begin. Nonzero if an earlier keyspace may have had the same name.
    pub fn group_revisions_from(&self, group: GroupId) -> u64 {
        self.directory.of_group(group).map_or(0, |keyspace| keyspace.revisions_from)
    }

    /// Events and versions that the history of a group holds here, for checks. Reads them all.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn history_records(&self, group: GroupId) -> Result<(u64, u64), StoreError> {
        keyspace::history::count_records(self.disk.store(), group)
    }

    /// Recomputes a group's state hash from its rows, verifying every checksum on the way. Blocks for as
    /// long as reading the whole group takes.
    ///
    /// # Errors
    /// When the store cannot be read or a checksum does not match.
    pub fn scrub(&self, group: GroupId) -> Result<u128, StoreError> {
        self.disk.store().scrub(group)
    }

    /// A job that verifies a group's checkpoint off the loop, and returns the hash of its rows.
    pub fn scrub_job(&self, group: GroupId) -> ScrubJob {
        self.disk.store().scrub_job(group)
    }

    /// A group's state in the last checkpoint.
    pub fn checkpointed_state(&self, group: GroupId) -> GroupState {
        self.disk.store().checkpointed(group)
    }
}
