//! Status of the replicas on this node.

use storage::{ReadRows, Store};
use types::{GroupId, Now, Replica, contract::Replication};

use super::Engines;
use crate::{
    api::NodeConfig,
    directory::Directory,
    members::Peers,
    status::{DiskQuota, GroupStatus, LeaderlessStatus, PaxosStatus, PeerReplica, ReplicaStatus},
};

impl Engines {
    /// The replica of a Raft group that runs here.
    pub fn group_status(
        &self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        store: &Store,
        peers: &Peers,
        id: GroupId,
    ) -> GroupStatus {
        let (group, state) = (self.raft.get(id).expect("its id was just listed"), store.state(id));
        let raft = group.raft().status();
        let election_ms = config.timing.election_min_ms();
        let replica = |progress: &raft_group::Progress| ReplicaStatus {
            node: progress.node,
            matched_index: progress.matched,
            lag_entries: progress.lag_entries(raft.last_index),
            lag_ms: group.lag_ms(progress.matched, now),
            state: progress.state.to_string(),
            // The engine forgets which peers responded each time it checks its quorum.
            recent_active: progress.recent_active || peers.has_heard_within(now, progress.node, election_ms),
            is_learner: progress.is_learner,
        };
        let (keyspace, members) = (directory.get(group.name()), group.raft().members());
        let nodes = |replicas: &[Replica]| replicas.iter().map(|replica| replica.node).collect();
        GroupStatus {
            group: id,
            keyspace: group.name().to_owned(),
            shard: keyspace.map_or(0, |keyspace| id.0.saturating_sub(keyspace.group.0) as u32),
            role: raft.role,
            term: raft.term,
            leader: raft.leader,
            no_leader_ms: group.no_leader_ms(now),
            commit_index: raft.commit,
            applied_index: state.applied_index,
            last_index: raft.last_index,
            first_index: raft.first_index,
            revision: state.revision,
            state_hash: format!("{:032x}", state.state_hash),
            keys: state.keys,
            bytes: state.bytes,
            stream_bytes: store.segment_bytes(id),
            quota_bytes: keyspace.and_then(|keyspace| keyspace.contract.quota_bytes),
            disk_quota: keyspace.and_then(|keyspace| DiskQuota::of(store, &keyspace.contract, id)),
            staleness_ms: group.staleness_ms(state.applied_index, now),
            compared: self.raft.compared(now, id),
            differs_at_index: group.differs(),
            rebuilding: group.is_replaced(),
            is_new: group.is_new(),
            provisional: self.fallbacks.get(&id).map(|fallback| fallback.status(now)),
            voters: nodes(&members.voters),
            outgoing_voters: nodes(&members.outgoing),
            learners: nodes(&members.learners),
            replicas: raft.progress.iter().map(replica).collect(),
            redis: group.redis_status(store),
            // The node has the reports of its settlers.
            open_transactions: Default::default(),
            crossed: group.commits().is_crossed(),
            is_restoring: keyspace::restore::is_running(store, id).unwrap_or(false),
        }
    }

    /// Whether a majority of a Paxos group can be asked, as far as is known.
    fn may_reach_majority(&self, directory: &Directory, peers: &Peers, group: GroupId) -> bool {
        // A majority may be back since the last request failed. A known leader indicates that: this node hears the
        // leader, and so does a majority.
        let led = self.raft.meta().raft().leader().is_some();
        (led || !self.paxos.is_silent(group))
            && directory.holders(group).is_quorum(|node| !peers.is_down(node))
    }

    /// Replicas of leaderless keyspaces.
    pub(crate) fn leaderless_status(
        &self,
        now: Now,
        directory: &Directory,
        store: &Store,
    ) -> Vec<LeaderlessStatus> {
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
            let (long_values, longest) = replica.long_values().unzip();
            Some(LeaderlessStatus {
                group,
                keyspace: keyspace.to_owned(),
                shard,
                state_hash: format!("{:032x}", own.hash),
                keys: own.keys,
                siblings: own.siblings,
                superseded: replica.superseded_count(),
                long_values: long_values.unwrap_or(0),
                longest_value: longest.map(|value| (value.key, value.bytes)),
                bytes: store.state(group).bytes,
                changes: own.seen.dots().map(|dot| dot.counter).sum(),
                seen: own.seen.dots().map(|dot| (dot.actor, dot.counter)).collect(),
                behind_changes: peers.iter().map(|peer| peer.ahead_changes).max().unwrap_or(0),
                converging_ms: convergence.converging_ms,
                converged_in_ms: convergence.converged_in_ms,
                peers,
            })
        };
        directory.shards_with(Replication::Leaderless).filter_map(status).collect()
    }

    /// Replicas of Paxos keyspaces.
    pub(crate) fn paxos_status(
        &self,
        directory: &Directory,
        store: &Store,
        peers: &Peers,
    ) -> Vec<PaxosStatus> {
        let status = |(keyspace, shard, group): (&str, u32, GroupId)| {
            let (log, state) = (self.paxos.log(group)?, store.state(group));
            Some(PaxosStatus {
                group,
                keyspace: keyspace.to_owned(),
                shard,
                state_hash: format!("{:032x}", log.content_hash()),
                keys: state.keys,
                bytes: state.bytes,
                last_index: log.last_index(),
                majority: self.may_reach_majority(directory, peers, group),
            })
        };
        directory.shards_with(Replication::Paxos).filter_map(status).collect()
    }
}
