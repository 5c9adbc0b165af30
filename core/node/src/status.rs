//! Status of a node, for `status`, metrics and the simulator's checks.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use storage::ReadRows;
use types::{GroupId, Hlc, NodeId, Now, Problem, Role, Timing, contract::Replication};

use crate::{
    api::Fatal,
    catalog::cluster_version::UpgradeStatus,
    degrade::ProvisionalStatus,
    disk::space::{DiskStatus, Room},
    leaderless::SupersededPage,
    members::suspicion::PeerStatus,
    node::Node,
    problems,
    raft::{compare::Compared, slow_log::LogStatus},
};

/// A node's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// All members.
    pub members: Vec<NodeId>,
    /// Timing parameters of the node.
    pub timing: Timing,
    /// Every Raft group it hosts, meta first.
    pub groups: Vec<GroupStatus>,
    /// Replicas of keyspaces with `replication = leaderless`.
    pub leaderless: Vec<LeaderlessStatus>,
    /// Replicas of keyspaces with `replication = paxos`.
    pub paxos: Vec<PaxosStatus>,
    /// Client requests waiting.
    pub pending_requests: u64,
    /// Whether client writes are accepted as far as disk space goes.
    pub disk_has_space: bool,
    /// Free space of its disk.
    pub disk: DiskStatus,
    /// Writes on the list of lost writes, as far as this node knows.
    pub lost_writes: u64,
    /// Hybrid logical clock of the node.
    pub hlc: Hlc,
    /// Timestamps that peers and sessions brought and that were too far ahead of its wall clock to be followed.
    pub hlc_refused: u64,
    /// The other members, and whether they seem to have failed.
    pub peers: Vec<PeerStatus>,
    /// Speed of its log.
    pub log: LogStatus,
    /// The cluster's version, and the members' releases.
    pub upgrade: UpgradeStatus,
    /// The last number that [`crate::Input::DecideAnew`] was given and that is done.
    pub decided_anew: u64,
}

/// A group's replica on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace; `meta` for the meta group.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// This node's role.
    pub role: Role,
    /// This node's term.
    pub term: u64,
    /// The leader it knows.
    pub leader: Option<NodeId>,
    /// Highest index known committed.
    pub commit_index: u64,
    /// Highest index applied here.
    pub applied_index: u64,
    /// Last index of the log here.
    pub last_index: u64,
    /// First index still in memory here.
    pub first_index: u64,
    /// The keyspace's revision here.
    pub revision: u64,
    /// Hash of the whole state at `applied_index`, 32 hexadecimal digits. Equal on all replicas at equal index.
    pub state_hash: String,
    /// Live keys.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub bytes: u64,
    /// Most of them that the keyspace's contract allows, as this node goes by it.
    pub quota_bytes: Option<u64>,
    /// The age of this node's replica, at most, in milliseconds: what was committed before is in it. `None`
    /// while nothing proves it: proofs are asked for as reads that need not be strong are answered.
    pub staleness_ms: Option<u64>,
    /// The last comparison of the replicas' state hashes; `None` before the first.
    pub compared: Option<Compared>,
    /// The index at which this node's replica was found to differ from the majority. While it is set, nothing is read from the replica.
    pub differs_at_index: Option<u64>,
    /// Whether a snapshot is to replace the state of this node's replica.
    pub rebuilding: bool,
    /// Degradation and provisional writes; `None` for a shard that has no use for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisional: Option<ProvisionalStatus>,
    /// Progress of each replica; empty unless this node leads.
    pub replicas: Vec<ReplicaStatus>,
}

/// A replica as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReplicaStatus {
    /// Node that holds the replica.
    pub node: NodeId,
    /// Index up to which its log is known to match durably.
    pub matched_index: u64,
    /// Entries it still lacks: the leader's last index less `matched_index`.
    pub lag_entries: u64,
    /// Milliseconds for which it has lacked the first of them; 0 when it lacks none. At least so long, when the
    /// leader was elected since.
    pub lag_ms: u64,
    /// `probe`, `replicate` or `snapshot`.
    pub state: String,
    /// Whether it answered within the last election timeout.
    pub recent_active: bool,
}

/// A node's replica of a leaderless keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaderlessStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// Digest over all keys and values, 32 hexadecimal digits: equal on replicas that have seen the same.
    pub state_hash: String,
    /// Keys that have a value here.
    pub keys: u64,
    /// Number of sibling values beyond the first of each key, with `values = siblings`.
    pub siblings: u64,
    /// Bytes of its rows, with what merging needs to know.
    pub bytes: u64,
    /// Number of changes that this replica has seen, whichever replica made them.
    pub changes: u64,
    /// Number of changes that it has seen of each replica, by the number under which that replica counts.
    pub seen: BTreeMap<u64, u64>,
    /// Changes that another replica said to have seen, and this one has not.
    pub behind_changes: u64,
    /// Time for which replicas that could not reach each other have been converging; `None`: they are not.
    pub converging_ms: Option<u64>,
    /// Time that the last convergence took: from when a silent replica was heard again until all replicas had what
    /// each had then.
    pub converged_in_ms: Option<u64>,
    /// The other replicas, as this one knows them.
    pub peers: Vec<PeerReplica>,
}

/// Another replica of a leaderless keyspace, by what it said last: every half second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PeerReplica {
    /// Node that holds the replica.
    pub node: NodeId,
    /// Milliseconds since its last message; `None`: there was none since this node started.
    pub silent_ms: Option<u64>,
    /// Changes that are here, and not there.
    pub lacks_changes: u64,
    /// Changes that are there, and not here.
    pub ahead_changes: u64,
}

/// A node's replica of a Paxos keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PaxosStatus {
    /// The group.
    pub group: GroupId,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Shard of the keyspace, from 0.
    pub shard: u32,
    /// Digest over what this node holds of all keys, 32 hexadecimal digits: equal on nodes that hold the same. One that missed a change of a
    /// key holds an older one until the key is changed again.
    pub state_hash: String,
    /// Keys of which this node holds something; one that was deleted counts as well.
    pub keys: u64,
    /// Length of the registers in bytes, with their ballots.
    pub bytes: u64,
    /// The last entry of this node's own log of promises and acceptances. Other nodes' have nothing to do with it.
    pub last_index: u64,
    /// Whether a majority can be asked, as far as this node knows: without one every request is refused.
    pub majority: bool,
}

impl Node {
    /// Everything that this node knows of itself.
    pub fn status(&self, now: Now) -> NodeStatus {
        NodeStatus {
            node: self.config.node,
            members: self.config.members.clone(),
            timing: self.config.timing,
            groups: self.raft.ids().into_iter().map(|id| self.group_status(now, id)).collect(),
            leaderless: self.leaderless_status(now),
            paxos: self.paxos_status(),
            pending_requests: self.router.requests.len() as u64,
            disk_has_space: self.room() == Room::Everything,
            disk: self.disk_status(),
            lost_writes: self.raft.lost_writes(),
            hlc: self.clock.last(),
            hlc_refused: self.clock.refused(),
            peers: self.peers_heard(now),
            log: self.log_status(now),
            upgrade: self.upgrade_status(now),
            decided_anew: self.paxos.decided_anew(),
        }
    }

    fn group_status(&self, now: Now, id: GroupId) -> GroupStatus {
        let (group, state) = (self.raft.get(id).expect("its id was just listed"), self.disk.store.state(id));
        let raft = group.raft().status();
        let election_ms = self.config.timing.election_min_ms();
        let replica = |progress: &raft_group::Progress| ReplicaStatus {
            node: progress.node,
            matched_index: progress.matched,
            lag_entries: raft.last_index.saturating_sub(progress.matched),
            lag_ms: group.lag_ms(progress.matched, now),
            state: progress.state.to_string(),
            // The engine forgets who answered each time it checks its quorum.
            recent_active: progress.recent_active
                || self.peers.suspicion.has_heard_within(now, progress.node, election_ms),
        };
        let keyspace = self.router.directory.get(group.name());
        GroupStatus {
            group: id,
            keyspace: group.name().to_owned(),
            shard: keyspace.map_or(0, |keyspace| id.0.saturating_sub(keyspace.group.0) as u32),
            role: raft.role,
            term: raft.term,
            leader: raft.leader,
            commit_index: raft.commit,
            applied_index: state.applied_index,
            last_index: raft.last_index,
            first_index: raft.first_index,
            revision: state.revision,
            state_hash: format!("{:032x}", state.state_hash),
            keys: state.keys,
            bytes: state.bytes,
            quota_bytes: keyspace.and_then(|keyspace| keyspace.contract.quota_bytes),
            staleness_ms: group.staleness_ms(state.applied_index, now),
            compared: self.compared(now, id),
            differs_at_index: group.differs(),
            rebuilding: group.is_replaced(),
            provisional: self.fallbacks.get(&id).map(|fallback| fallback.status(now)),
            replicas: raft.progress.iter().map(replica).collect(),
        }
    }

    /// The last comparison of a group's replicas.
    pub fn compared(&self, now: Now, group: GroupId) -> Option<Compared> {
        self.raft.compared(now, &self.config, group)
    }

    /// Status of this node's log.
    pub fn log_status(&self, now: Now) -> LogStatus {
        let hand_overs = self.raft.hand_overs();
        LogStatus {
            sync_us: self.log_sync_us(now),
            hand_overs: hand_overs.count,
            last_hand_over_ms: hand_overs.last_ms.map(|at_ms| now.mono_ms.saturating_sub(at_ms)),
        }
    }

    /// Typical time of a sync of the log, in microseconds. A write that has waited for a second or more counts as if
    /// it ended now.
    pub(crate) fn log_sync_us(&self, now: Now) -> Option<u64> {
        let waits_ms = self.disk.log.waits_ticks() * self.config.timing.tick_ms;
        if waits_ms < 1_000 {
            return self.disk.log_speed.typical_us(now);
        }
        let mut speed = self.disk.log_speed.clone();
        speed.on_synced(now, waits_ms * 1_000);
        speed.typical_us(now)
    }

    /// Keyspaces of which a shard has had no leader for so long that clients must not wait in silence.
    pub fn without_leader(&self, now: Now) -> BTreeSet<String> {
        types::planted!(if self.planted_forgets(raft_group::Planted::NoLeaderUnsaid) {
            return BTreeSet::new();
        });
        self.raft.without_leader(now, self.config.timing.no_quorum_after_ms)
    }

    /// The list of superseded writes after a place, as this node has it: perhaps without what it has not heard of yet.
    ///
    /// # Errors
    /// When the store cannot be read: the node must stop. Inside that, when the keyspace has no such list here.
    pub fn known_superseded(
        &self,
        name: &str,
        after: &[u8],
    ) -> Result<Result<SupersededPage, Problem>, Fatal> {
        match self.router.directory.get(name) {
            Some(keyspace) => self.leaderless.superseded(&self.disk.store, &self.config, keyspace, after),
            None => Ok(Err(problems::keyspace_not_found(name))),
        }
    }

    /// Whether a majority of a Paxos group can be asked, as far as is known.
    fn may_reach_majority(&self, group: GroupId) -> bool {
        // Silence may have ended since it was last noticed: a node that knows a leader hears one that a majority hears.
        let led = self.raft.meta().raft().leader().is_some();
        let members = self.config.members.iter();
        let reached = members.filter(|node| !self.peers.unreachable.contains(node)).count();
        (led || !self.paxos.is_silent(group)) && reached as u32 >= self.config.quorum()
    }

    /// Replicas of leaderless keyspaces.
    pub(crate) fn leaderless_status(&self, now: Now) -> Vec<LeaderlessStatus> {
        let status = |(keyspace, shard, group): (&str, u32, GroupId)| {
            let replica = self.leaderless.replica(group)?;
            let (own, convergence) = (replica.status(), replica.convergence(now.mono_ms));
            let peers = replica.peers(now.mono_ms).into_iter().map(|peer| PeerReplica {
                node: peer.node,
                silent_ms: peer.silent_ms,
                lacks_changes: peer.lacks_changes,
                ahead_changes: peer.ahead_changes,
            });
            let peers: Vec<PeerReplica> = peers.collect();
            Some(LeaderlessStatus {
                group,
                keyspace: keyspace.to_owned(),
                shard,
                state_hash: format!("{:032x}", own.hash),
                keys: own.keys,
                siblings: own.siblings,
                bytes: self.group_state(group).bytes,
                changes: own.seen.dots().map(|dot| dot.counter).sum(),
                seen: own.seen.dots().map(|dot| (dot.actor, dot.counter)).collect(),
                behind_changes: peers.iter().map(|peer| peer.ahead_changes).max().unwrap_or(0),
                converging_ms: convergence.converging_ms,
                converged_in_ms: convergence.converged_in_ms,
                peers,
            })
        };
        self.shards_with(Replication::Leaderless).filter_map(status).collect()
    }

    /// Replicas of Paxos keyspaces.
    pub(crate) fn paxos_status(&self) -> Vec<PaxosStatus> {
        let status = |(keyspace, shard, group): (&str, u32, GroupId)| {
            let (log, state) = (self.paxos.log(group)?, self.group_state(group));
            Some(PaxosStatus {
                group,
                keyspace: keyspace.to_owned(),
                shard,
                state_hash: format!("{:032x}", log.content_hash()),
                keys: state.keys,
                bytes: state.bytes,
                last_index: log.last_index(),
                majority: self.may_reach_majority(group),
            })
        };
        self.shards_with(Replication::Paxos).filter_map(status).collect()
    }

    /// The shards of all keyspaces that are replicated so: keyspace, number and group.
    fn shards_with(&self, replication: Replication) -> impl Iterator<Item = (&str, u32, GroupId)> {
        let keyspaces =
            self.router.directory.iter().filter(move |(_, own)| own.contract.replication == replication);
        keyspaces
            .flat_map(|(name, own)| (0..).zip(own.groups()).map(move |(shard, group)| (name, shard, group)))
    }
}
