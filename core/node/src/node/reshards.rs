//! The node's side of [reshards](crate::catalog::reshard): it lends the senders, and lists the running reshards.

use types::{ErrorCode, Now, Problem, shard::split_successor};

use super::Node;
use crate::{
    api::{catalog::RunningReshard, participation::Participation},
    backup,
    catalog::renewals,
    directory::Keyspace,
    problems,
    senders::{PassOrder, SenderLoan},
};

impl Node {
    /// Lends the sender of an old shard, with the work of an order.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the order can be repeated here, and `CONFLICT` if the reshard is over or has to begin again.
    pub fn lend_sender(&mut self, now: Now, order: &PassOrder) -> Result<SenderLoan, Problem> {
        if self.standing == Participation::Refused {
            return Err(problems::disk_refused(self.config.node));
        }
        let (name, shard) = (order.keyspace.as_str(), order.shard);
        let (_, group) =
            backup::readable_replica(&self.config, &self.directory, &self.engines, (name, shard))?;
        // The installation may already have removed segments of the replica's rows.
        if self.engines.raft.get(group).is_some_and(|replica| replica.is_installing()) {
            let message = "this node's replica is installing a snapshot";
            return Err(Problem::not_applied(ErrorCode::Unavailable, message, "retry, or use another node"));
        }
        self.senders.lend(now, (&self.directory, &self.engines.raft, self.disk.lend().0), group, order)
    }

    /// The reshards and restores that have new shards, by this node's replica of the meta group.
    pub fn reshards(&self) -> Vec<RunningReshard> {
        let running = |(name, successor): (&str, &Keyspace)| {
            let (keyspace, number) = split_successor(name)?;
            Some(RunningReshard {
                keyspace: keyspace.to_owned(),
                number,
                shards: successor.contract.shards,
                is_paused: self.directory.is_pausing(keyspace),
                // A read error stops the node at its next tick.
                progress: renewals::progress(self.disk.store(), name).ok().flatten(),
            })
        };
        self.directory.successors().filter_map(running).collect()
    }
}
