//! Checks of the positions in session tokens. A token can come from another cluster, from this cluster before a
//! restore, or from a faulty client.
//!
//! Guarantee G-POSITIONS: a position that does not exist delays no request for longer than it takes to find that out.
//! The node drops the position, and serves the request.
//!
//! A write stores its session's positions in other groups as dependencies, and every later reader inherits them. A
//! write therefore waits while this node cannot tell whether such a position exists. Usually the node's own log has the
//! position, or receives it within milliseconds. Otherwise the group's leader decides.
//!
//! A write does not wait for a shard that has no serving replica here, since that would cost a round trip. Nor
//! does it wait for a placed shard that has stopped, since the other shards may work for long without that shard. The
//! audit of the frontier checks such a position against the leader lists, or asks the shard's leader.
//!
//! A group that is newer than this node's list of keyspaces may have replaced the shards that a causal read needs, so
//! only a leader could answer that read. The read checks such a group first, or its session would never read locally.

use std::collections::BTreeSet;

use types::{GroupId, Guarantee, Now, SessionToken, contract::Replication};

use super::routing::only_group_of;
use crate::{
    api::{NodeConfig, Op, Request},
    directory::Directory,
    members::leader_lists::LeaderLists,
    raft::RaftGroups,
};

/// A request that waits until the positions of its session are checked.
#[derive(Debug)]
pub(crate) struct UncheckedRequest {
    pub token: u64,
    pub request: Request,
    pub came_ms: u64,
    pub deadline_ms: u64,
}

/// Requests that wait for the check of their positions, and the time of the next audit of the frontiers.
#[derive(Debug, Default)]
pub(crate) struct PositionChecks {
    /// In the order of arrival.
    pub waiting: Vec<UncheckedRequest>,
    pub audit_at_ms: u64,
}

/// This node's knowledge of the cluster's groups and their logs.
#[derive(Clone, Copy)]
pub(crate) struct KnownPositions<'a> {
    pub now: Now,
    pub config: &'a NodeConfig,
    pub directory: &'a Directory,
    pub raft: &'a RaftGroups,
    pub lists: &'a LeaderLists,
    /// The meta group's revision, if the directory reflects it.
    pub followed: Option<u64>,
    /// The revision that the leader of the meta group had, and when it was asked.
    pub keyspaces_proof: Option<(u64, u64)>,
}

impl KnownPositions<'_> {
    /// The greatest real position of a group up to `index`, which this node first saw at `since_ms`. It is 0 unless the
    /// group is a Raft shard of this cluster, and `None` while that is unknown.
    pub fn real(&self, group: GroupId, index: u64, since_ms: u64) -> Option<u64> {
        types::planted!(if self.config.has_bug(types::Planted::ForeignPositionTrusted) {
            return Some(index);
        });
        if group == GroupId::META {
            return Some(0);
        }
        let listed = || (index <= self.lists.commit_index(group)).then_some(index);
        if let Some(replica) = self.raft.get(group) {
            return replica.real_position(index, since_ms).or_else(listed);
        }
        if self.is_elsewhere(group) {
            return listed().or_else(|| self.raft.real_remote_position(group, index, since_ms));
        }
        let created = group.create_revision();
        let is_known = self.followed.is_some_and(|followed| created <= followed);
        let is_disproved = self
            .keyspaces_proof
            .is_some_and(|(revision, asked_ms)| revision < created && asked_ms > since_ms);
        (is_known || is_disproved).then_some(0)
    }

    /// Whether a group is a Raft shard without a serving replica on this node.
    fn is_elsewhere(&self, group: GroupId) -> bool {
        self.raft.serving(self.config, self.directory, group).is_none()
            && self.directory.is_raft_shard(group)
            && !types::has_bug!(self.config.has_bug(types::Planted::RemotePositionDropped))
    }

    /// Lowers the impossible positions of a session, among those of the groups that `matters` picks. Returns whether
    /// all of these are decided. The groups whose leaders can decide the others are added to `to_ask`.
    pub fn correct(
        &self,
        session: &mut SessionToken,
        since_ms: u64,
        matters: impl Fn(GroupId) -> bool,
        to_ask: &mut BTreeSet<GroupId>,
    ) -> bool {
        let (mut impossible, mut is_decided) = (Vec::new(), true);
        for (group, index) in session.iter().filter(|(group, _)| matters(*group)) {
            match self.real(group, index, since_ms) {
                Some(real) => impossible.extend((real < index).then_some((group, real))),
                None => {
                    is_decided = false;
                    // A proof from the same millisecond may be older than the position.
                    if self.now.mono_ms > since_ms {
                        let exists = self.raft.get(group).is_some() || self.is_elsewhere(group);
                        to_ask.insert(if exists { group } else { GroupId::META });
                    }
                }
            }
        }
        impossible.into_iter().for_each(|(group, real)| session.lower(group, real));
        is_decided
    }

    /// As [`KnownPositions::correct`], for the positions that a request would store or wait for.
    pub fn correct_request(
        &self,
        request: &mut Request,
        came_ms: u64,
        to_ask: &mut BTreeSet<GroupId>,
    ) -> bool {
        let stores = matches!(request.op, Op::Command(_) | Op::Once(..) | Op::Acquire(_))
            || matches!(&request.op, Op::Redis(op) if op.may_write());
        let fetches = matches!(request.op, Op::Fetch(_));
        // An unknown group may have replaced the keyspace's shards.
        let is_unknown =
            |group: GroupId| self.followed.is_some_and(|followed| group.create_revision() > followed);
        // While the meta group cannot decide, the shard's leader answers a causal read.
        let waits = fetches
            || request.options.session.iter().any(|(group, _)| is_unknown(group))
                && self.directory.requested(request) == Guarantee::Causal
                && !self.lacks_leader(GroupId::META);
        // A replica serves the requests for its fallback alone, also while it is cut off.
        if !(stores || waits) || request.op.is_for_fallback() || request.options.session.groups() == 0 {
            return true;
        }
        let keyspace = self.directory.get(&request.keyspace);
        let Some(keyspace) = keyspace.filter(|keyspace| keyspace.contract.replication == Replication::Raft)
        else {
            return true;
        };
        let own = if stores { only_group_of(self.directory, request) } else { None };
        let shard = request.options.shard;
        let is_fetched = |group: GroupId| {
            fetches
                && (0..)
                    .zip(keyspace.groups())
                    .any(|(at, id)| id == group && shard.is_none_or(|shard| shard == at))
        };
        let has_stopped = |group| self.lacks_leader(group) && self.directory.placement(group).is_some();
        let matters = |group| {
            (if stores { Some(group) != own } else { is_unknown(group) || is_fetched(group) })
                && !self.is_elsewhere(group)
                && !has_stopped(group)
        };
        self.correct(&mut request.options.session, came_ms, matters, to_ask)
    }

    /// Whether a group has had no leader for so long that requests are refused.
    pub fn lacks_leader(&self, group: GroupId) -> bool {
        let silent_ms = self.raft.no_leader_ms(self.now, group);
        silent_ms.is_some_and(|silent_ms| silent_ms >= self.config.timing.no_quorum_after_ms)
    }
}
