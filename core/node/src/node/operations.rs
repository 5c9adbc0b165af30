//! Operators' commands to a running node: transfer leadership, stop, verify, rebuild, shrink and back up.

use types::{ErrorCode, GroupId, NodeId, Now, Problem, SessionToken, contract::Replication};

use super::Node;
use crate::{
    api::participation::Participation,
    backup::{self, ViewOutcome},
    directory::META_NAME,
    key_sizes::SizeScan,
    problems,
};

impl Node {
    /// Begins to transfer leadership of a keyspace's groups to `to`. If the transfer fails, this node continues to lead
    /// after an election timeout, during which writes wait. No write is lost either way.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`; `INVALID_ARGUMENT` if `to` is no member; `NOT_LEADER` if this node leads none of its
    /// groups.
    pub fn transfer_leadership(&mut self, keyspace: &str, to: NodeId) -> Result<(), Problem> {
        let groups = self.keyspace_groups(keyspace)?;
        let topology = self.directory.topology();
        let votes = |group: &GroupId| match self.directory.placement(*group) {
            Some(placement) => placement.voters().any(|voter| voter == to),
            None => topology.goal_voters().iter().any(|voter| voter.node == to),
        };
        if !groups.iter().any(votes) {
            let message = format!("node {to} is not a member of this cluster, or has no vote");
            let next_step = "use a node that `quorate status` lists";
            return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
        }
        self.engines.raft.transfer_leadership(&groups, to)
    }

    /// Starts transferring all of this node's leaderships, now and later, because the process is about to stop.
    pub fn prepare_stop(&mut self, now: Now) {
        self.peers.announce_stop();
        self.with_engines(now, |engines, context| engines.raft.transfer_to_stop(context));
    }

    /// Whether this node is ready to stop. Other nodes then lead every group that they can. Reachable peers that keep
    /// running also have the responses to the writes that they forwarded to this node.
    pub fn may_stop(&self, now: Now) -> bool {
        self.engines.raft.may_stop(now, &self.config, &self.peers)
            && !self.ledger.with(|ledger| ledger.has_attempts())
            && self.peers.have_released(now, &self.config, self.directory.topology())
    }

    /// Requests a checkpoint of a group's present state, and a comparison of its replicas if the group has leaders.
    pub fn begin_verify(&mut self, now: Now, group: GroupId) {
        self.with_engines(now, |engines, context| engines.raft.begin_verify(context, group));
    }

    /// Replaces this node's replica of a keyspace by a snapshot from its leader. The rebuild ends once the replica has
    /// received a snapshot. Its log and its votes stay.
    ///
    /// # Errors
    /// `KEYSPACE_NOT_FOUND`; `INVALID_ARGUMENT` where no leader has a state to send.
    pub fn rebuild(&mut self, keyspace: &str) -> Result<(), Problem> {
        let groups: Vec<GroupId> = match self.directory.get(keyspace) {
            _ if keyspace == META_NAME => vec![GroupId::META],
            Some(own) if own.contract.replication == Replication::Raft => own.groups().collect(),
            Some(own) => return Err(problems::no_snapshots(keyspace, own.contract.replication)),
            None => return Err(problems::keyspace_not_found(keyspace)),
        };
        if self.directory.topology().nodes.len() == 1 {
            return Err(problems::no_other_replica(keyspace));
        }
        let groups: Vec<GroupId> = groups.into_iter().filter(|group| self.engines.runs(*group)).collect();
        if groups.is_empty() {
            return self.check_copy(keyspace, 0);
        }
        self.engines.raft.rebuild(&groups);
        Ok(())
    }

    /// Shortens the state file, however little space that frees. [`crate::NodeEvent::Shrunk`] reports the result.
    pub fn shrink(&mut self, now: Now) {
        self.disk.request_shrink(now);
    }

    /// Makes one step of a scan for the largest keys in this node's replicas of a keyspace.
    ///
    /// # Errors
    /// When there is no such keyspace, or a replica has no data yet or cannot be read.
    pub fn scan_sizes(&self, name: &str, scan: &mut SizeScan) -> Result<(), Problem> {
        let keyspace = self.directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        scan.step(self.disk.store(), &keyspace.contract, &|shard| {
            let group = keyspace.group.shard(shard);
            if self.check_copy(name, shard).is_err() {
                return Ok(None);
            }
            if self.engines.raft.get(group).is_some_and(|group| group.is_new()) {
                return Err(problems::joining(self.config.node));
            }
            Ok(Some(group))
        })
    }

    /// Checks that this node has a replica of a shard.
    ///
    /// # Errors
    /// When there is no such keyspace or shard. Without a replica, the error names the nodes that have one.
    pub fn check_copy(&self, name: &str, shard: u32) -> Result<(), Problem> {
        let keyspace = self.directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        let shard = keyspace::checked_shard(Some(shard), keyspace.contract.shards)?;
        backup::check_copy(&self.config, &self.directory, &self.engines, keyspace, shard)
    }

    /// A shard as of a checkpoint that includes everything that `session` has seen, and the `index` of an earlier call.
    /// Without an index, the checkpoint must include everything that is applied here now.
    ///
    /// # Errors
    /// When there is no such keyspace or shard, or no copy of it here.
    pub fn view_shard(
        &mut self,
        now: Now,
        name: &str,
        shard: u32,
        session: &SessionToken,
        index: Option<u64>,
    ) -> Result<ViewOutcome, Problem> {
        if self.standing == Participation::Refused {
            return Err(problems::disk_refused(self.config.node));
        }
        backup::view(
            &self.config,
            &self.directory,
            self.disk.store(),
            &mut self.engines,
            (name, shard),
            (session, index),
            now,
        )
    }
}
