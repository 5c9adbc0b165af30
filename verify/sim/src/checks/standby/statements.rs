//! Compares the statements of the nodes' statuses and of a recovery's plan with what that recovery keeps.

use node::{StandbyStatus, recovery::Plan};
use types::{GroupId, NodeId, Replica, shard::split_successor};

use crate::{
    checks::invariants::CheckOutcome,
    world::{World, failure::Violation},
};

/// One node's status of the standby side, just before a loss.
#[derive(Debug)]
pub(crate) struct StatedCopy {
    node: NodeId,
    status: StandbyStatus,
    /// The disks of the nodes that the status lists.
    disks: Vec<Replica>,
    /// The first group of each keyspace that the node knows.
    keyspaces: Vec<GroupId>,
}

impl StatedCopy {
    /// The stated time, if a plan has as many standby nodes as the status demands.
    fn time_ms_for(&self, plan: &Plan) -> Option<u64> {
        let surviving = plan.inspections.iter().filter(|found| self.disks.contains(&found.replica)).count();
        self.status.time_ms.filter(|_| self.status.nodes_needed <= surviving)
    }
}

fn untrue(message: String) -> Violation {
    Violation::safety("promotion_does_as_stated", message)
}

impl World {
    /// Returns the statements of all running nodes.
    pub(crate) fn stated_copies(&self) -> Vec<StatedCopy> {
        let running = self.hosts.iter().filter_map(|host| Some((host, &host.process.as_ref()?.node)));
        let stated = running.filter(|_| self.standby.is_on).filter_map(|(host, node)| {
            host.troubles.look(true);
            let (status, known) = (node.status(self.now(host.id)).standby, node.known_keyspaces());
            host.troubles.look(false);
            let status = status?;
            let disk = |at: &NodeId| Some(Replica { node: *at, id: node.topology().replica_of(*at)? });
            let disks = status.nodes.iter().filter_map(disk).collect();
            let keyspaces = known.ok()?.into_iter().map(|keyspace| keyspace.group).collect();
            Some(StatedCopy { node: host.id, status, disks, keyspaces })
        });
        stated.collect()
    }

    /// Checks a plan against the statuses, and all stated times against the committed entries.
    pub(crate) fn check_statements(&mut self, plan: &Plan, stated: &[StatedCopy]) -> Result<(), Violation> {
        let time_ms = stated.iter().filter_map(|copy| copy.time_ms_for(plan)).max();
        self.counts.add("stated_times_checked", time_ms.is_some().into());
        for keyspace in plan.keyspaces.iter().filter(|keyspace| split_successor(&keyspace.name).is_none()) {
            let is_own = |group: &GroupId| match keyspace.group {
                GroupId::META => *group == GroupId::META,
                first => *group != GroupId::META && group.create_revision() == first.create_revision(),
            };
            for (group, planned) in plan.raft_groups.iter().filter(|(group, _)| is_own(group)) {
                for time_ms in time_ms.into_iter().chain(plan.kept_time_ms) {
                    self.check_time(time_ms, *group, self.kept_index(*group, planned)).unless_left_out()?;
                }
            }
        }
        if plan.is_promotion {
            check_emptied(plan, stated).and_then(|()| check_whole(plan, stated)).unless_left_out()?;
        }
        Ok(())
    }
}

/// Checks that the plan empties each keyspace of which a status says that the standby side has no copy.
fn check_emptied(plan: &Plan, stated: &[StatedCopy]) -> Result<(), Violation> {
    for keyspace in plan.keyspaces.iter().filter(|keyspace| !keyspace.is_empty) {
        let names = |copy: &&StatedCopy| {
            copy.keyspaces.contains(&keyspace.group) && copy.status.uncopied.contains(&keyspace.name)
        };
        if let Some(copy) = stated.iter().find(names) {
            return Err(untrue(format!(
                "node {} has stated {:?}, and the plan has {keyspace:?}",
                copy.node, copy.status
            )));
        }
    }
    Ok(())
}

/// Checks that the plan keeps the transactions whole wherever all survivors have stated that.
fn check_whole(plan: &Plan, stated: &[StatedCopy]) -> Result<(), Violation> {
    for keyspace in plan.keyspaces.iter().filter(|keyspace| keyspace.is_partial) {
        let states_whole = |node: NodeId| {
            stated.iter().any(|copy| {
                copy.node == node
                    && copy.time_ms_for(plan).is_some()
                    && copy.keyspaces.contains(&keyspace.group)
                    && !copy.status.partial.contains(&keyspace.name)
            })
        };
        if plan.inspections.iter().all(|found| states_whole(found.replica.node)) {
            return Err(untrue(format!("the plan has {keyspace:?}, after these statuses: {stated:?}")));
        }
    }
    Ok(())
}
