//! `drained_loses_nothing`: a node that is removed after draining has no data that only it has.

use types::{Replica, clock::Dot};

use crate::{
    machine::host::Host,
    world::{World, failure::Violation},
};

impl World {
    /// Checks a replica at the moment at which the topology removes it as drained, or makes it a standby node.
    pub(super) fn check_drained(&mut self, replica: Replica, is_removed: bool) -> Result<(), Violation> {
        self.counts.add("nodes_drained", 1);
        self.hosts[replica.node.0 as usize].is_drained = is_removed;
        let host = &self.hosts[replica.node.0 as usize];
        let provisional = self.degradable.iter().find_map(|shard| shard.left_behind(host));
        let placed = self
            .oracle
            .placements
            .needs(replica, is_removed)
            .map(|group| format!("group {group} needs its replica"));
        match provisional.or(placed).or_else(|| self.unshared_change(host)) {
            None => Ok(()),
            Some(left) => Err(Violation::safety(
                "drained_loses_nothing",
                format!("node {} has left the voters, and {left}", host.id),
            )),
        }
    }

    /// Describes a change of a leaderless group that only this machine has. Only running nodes can be compared.
    fn unshared_change(&self, host: &Host) -> Option<String> {
        let own = &host.process.as_ref()?.node;
        let others = self.hosts.iter().filter(|other| other.id != host.id && !other.gone);
        let others = others.map(|other| other.process.as_ref()).collect::<Option<Vec<_>>>()?;
        own.leaderless_groups().into_iter().find_map(|group| {
            let replicas = others.iter().filter_map(|other| other.node.leaderless_replica(group));
            let elsewhere: Vec<_> = replicas.map(|replica| replica.status().seen).collect();
            let seen = own.leaderless_replica(group)?.status().seen;
            let is_unshared = |dot: &Dot| !elsewhere.iter().any(|vector| vector.contains(*dot));
            let dot = seen.dots().find(is_unshared)?;
            Some(format!("no other replica of group {group} has {dot:?}"))
        })
    }
}
