//! Whether the copies of leaderless keyspaces agree.

use types::{NodeId, placement::holders};

use super::KEYSPACES;
use crate::world::World;

impl World {
    /// Whether all nodes with copies have seen the same changes and have identical copies.
    pub(crate) fn copies_agree(&self) -> bool {
        KEYSPACES[..self.leaderless_clients.exist].iter().all(|(name, _)| self.copies_of_agree(name))
    }

    /// The same for one keyspace.
    pub(crate) fn copies_of_agree(&self, name: &str) -> bool {
        let left = self.hosts.iter().filter(|host| !host.gone);
        let status = left.filter(|host| self.has_copy(name, host.id)).map(|host| {
            let node = &host.process.as_ref()?.node;
            Some(node.leaderless_replica(node.known_keyspace_group(name)?)?.status())
        });
        let all: Option<Vec<_>> = status.collect();
        all.is_some_and(|all| all.iter().all(|own| own.missing.is_empty() && *own == all[0]))
    }

    /// Whether a node has a copy of a keyspace.
    pub(super) fn has_copy(&self, name: &str, node: NodeId) -> bool {
        let Some(copies) = self.plan.copies else { return true };
        let nodes: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let running = self.hosts.iter().filter_map(|host| host.process.as_ref());
        let group = running.filter_map(|process| process.node.known_keyspace_group(name)).next();
        group.is_some_and(|group| holders(group, copies, &nodes).contains(&node))
    }
}
