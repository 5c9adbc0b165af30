//! Whether the copies of leaderless keyspaces agree.

use types::NodeId;

use super::KEYSPACES;
use crate::world::World;

impl World {
    /// Whether all nodes with copies have seen the same changes and have identical copies.
    pub(crate) fn copies_agree(&self) -> bool {
        KEYSPACES[..self.leaderless_clients.exist].iter().all(|(name, _)| self.copies_of_agree(name))
    }

    /// The same for one keyspace. Copies do not agree while nodes still join or leave.
    pub(crate) fn copies_of_agree(&self, name: &str) -> bool {
        let Some(group) = self.group_named(name).filter(|_| !self.awaits_moves()) else { return false };
        let holders = self.oracle.membership.newest().holders(group, self.plan.copies);
        let left = self.hosts.iter().filter(|host| !host.gone && holders.contains(host.id));
        let status = left.map(|host| Some(host.process.as_ref()?.node.leaderless_replica(group)?.status()));
        let all: Option<Vec<_>> = status.collect();
        all.is_some_and(|all| all.iter().all(|own| own.missing.is_empty() && *own == all[0]))
    }

    /// Whether a node has a copy of a keyspace on its present disk, or on an earlier disk.
    pub(super) fn has_had_copy(&self, name: &str, node: NodeId) -> bool {
        let Some(group) = self.group_named(name) else { return false };
        let mut topologies = self.oracle.membership.topologies().rev();
        topologies.any(|topology| topology.holders(group, self.plan.copies).contains(node))
    }
}
