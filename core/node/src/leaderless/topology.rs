//! Leaderless groups while the cluster's nodes change: each replica's placement, and its progress.

use leaderless::{CopyCounts, Input, Placement};
use types::{
    GroupId, NodeId, Replica,
    topology::{Holders, NodeState},
};
use wire::message::WireCopyCounts;

use super::LeaderlessGroups;
use crate::{api::Fatal, engine::EngineContext};

fn fixed_replicas(context: &EngineContext<'_>, group: GroupId) -> Option<u32> {
    context.directory.of_group(group).and_then(|keyspace| keyspace.fixed_replicas)
}

/// The placement of a group in this node's topology.
pub(super) fn placement(context: &EngineContext<'_>, group: GroupId) -> Placement {
    let (topology, own, fixed) =
        (context.directory.topology(), context.config.own(), fixed_replicas(context, group));
    let running =
        topology.nodes.iter().filter(|(node, record)| **node != own.node && record.state != NodeState::Lost);
    let running = running.map(|(node, record)| Replica { node: *node, id: record.replica });
    let peers: Vec<Replica> = running.filter(|peer| topology.has_copy(group, fixed, *peer)).collect();
    let writers = peers.iter().filter(|peer| topology.has_held(group, fixed, **peer));
    let writers: Vec<NodeId> = writers.map(|peer| peer.node).collect();
    let is_first_holder = topology.first_holders(group, fixed).contains(&own);
    Placement {
        own: own.node,
        holders: context.directory.holders(group).clone(),
        peers,
        writers,
        is_first_holder,
    }
}

/// A group's counts in this node's topology.
pub(super) fn counts(context: &EngineContext<'_>, group: GroupId) -> CopyCounts {
    CopyCounts::of(context.directory.holders(group))
}

/// Counts for a message. Until the holders change for the first time, they are left out.
pub(super) fn write_counts(
    context: &EngineContext<'_>,
    CopyCounts { all, quorum }: CopyCounts,
) -> Option<WireCopyCounts> {
    (context.directory.topology().generation() > 0).then_some(WireCopyCounts { all, quorum })
}

/// The inverse of [`write_counts`].
pub(super) fn read_counts(
    context: &EngineContext<'_>,
    group: GroupId,
    sent: Option<WireCopyCounts>,
) -> CopyCounts {
    let topology = context.directory.topology();
    match sent {
        Some(WireCopyCounts { all, quorum }) => CopyCounts { all, quorum },
        None if topology.generation() == 0 => counts(context, group),
        None => {
            let first = topology.first_holders(group, fixed_replicas(context, group));
            CopyCounts::of(&Holders::fixed(first.iter().map(|replica| replica.node).collect()))
        }
    }
}

impl LeaderlessGroups {
    /// Gives each replica its placement in a new topology.
    pub fn follow_topology(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.long_messages.keep_senders(|node| context.directory.topology().nodes.contains_key(&node));
        for group in self.replicas.groups() {
            let placement = placement(context, group);
            self.give(context, group, Input::Placement(placement))?;
        }
        Ok(())
    }

    /// Whether this node's replica of a group takes clients' requests. Otherwise the node forwards them.
    pub fn serves(&self, group: GroupId) -> bool {
        self.replicas.get(group).is_some_and(leaderless::Replica::serves)
    }

    /// Whether a learner has copied all its groups.
    pub fn has_caught_up(&self) -> bool {
        let mut groups = self.replicas.groups().into_iter();
        groups.all(|group| self.replicas.get(group).is_some_and(leaderless::Replica::has_caught_up))
    }

    /// Whether the data of this node's outgoing replicas has reached a majority of the new holders.
    pub fn has_handed_over(&mut self, context: &mut EngineContext<'_>) -> bool {
        let is_outgoing =
            |group: GroupId| context.directory.holders(group).outgoing.contains(&context.config.node);
        // Every replica is asked, because its first answer fixes the changes to hand over.
        let answers =
            self.replicas.iter_mut().map(|(group, replica)| !is_outgoing(group) || replica.has_handed_over());
        answers.filter(|is_done| !is_done).count() == 0
    }

    /// Whether the holders have all data of this leaving node.
    pub fn is_drained(&mut self, _: &mut EngineContext<'_>) -> bool {
        self.replicas.iter_mut().map(|(_, replica)| replica.is_drained()).filter(|is_done| !is_done).count()
            == 0
    }
}
