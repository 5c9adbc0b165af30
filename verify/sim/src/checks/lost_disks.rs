//! `no_loss_without_consent`: the loss of two disks in a cluster that keeps its majority.
//!
//! All clients but those of a swarm stop with the loss. Operators remove the two nodes, or replace their disks. They accept
//! a loss of data, or recover the cluster, only if a refusal says so. Every move must then end, and every keyspace must serve.

use keyspace::QueryAnswer;
use node::{ReplyBody, lost_writes::LostItem, recovery::Plan};
use types::{
    NodeId,
    topology::{Departure, TopologyChange},
};
use values::ReadResult;

use super::rescue::Expectation;
use crate::{
    clients::leaderless::marks,
    world::{World, failure::Violation},
};

impl World {
    /// Stops all nodes, destroys two of at least five voters, and starts the others.
    pub(crate) fn lose_two_disks(&mut self) -> Result<(), Violation> {
        let mut voters = self.unclaimed_members(true);
        if !self.may_destroy() || voters.len() < 5 {
            return Ok(());
        }
        let topology = self.oracle.membership.newest().clone();
        // Two holders of one shard are the hard case. Without the sets, two founders are.
        let holders =
            self.group_named(marks::KEYSPACE).map(|group| topology.holders(group, self.plan.copies));
        let preferred = holders.map_or_else(|| topology.founders(), |holders| holders.all().collect());
        let dice = &mut self.operators.dice;
        let is_aimed = dice.chance(700);
        voters.sort_by_cached_key(|node| (is_aimed && !preferred.contains(node), dice.next()));
        let lost = [voters[0], voters[1]];
        self.note(format_args!("the disks of the nodes {lost:?} are destroyed"));
        self.counts.add("pairs_of_disks_lost", 1);
        self.stop_all();
        for node in lost {
            self.take_away(node);
            self.oracle.membership.destroyed_us.insert(self.hosts[node.0 as usize].replica, self.now_us);
        }
        // A Raft group may not have promoted the newest voters yet.
        let lacks_quorum = |plan: Plan| plan.raft_groups.values().any(|group| !group.has_quorum);
        if self.plan_recovery(&mut self.intact_members())?.is_some_and(lacks_quorum) {
            return self.recover_as_advised();
        }
        let reads = self.leaderless_clients.quorum_reads().map(|(read, due)| (read, Expectation::Marks(due)));
        let requests = reads.chain(self.paxos_writes()).collect();
        self.begin_rescue(requests);
        self.repair_everything();
        for node in lost {
            let departure = Departure { is_lost: true, accepts_data_loss: false, allows_below_three: true };
            let is_replaced = self.plan.copies > Some(3) || self.operators.dice.chance(500);
            let step = if is_replaced {
                self.disk_replacement(node)
            } else {
                TopologyChange::Remove(node, departure)
            };
            self.order(vec![step]);
        }
        if self.operators.rescue.is_some() {
            self.start_operators();
        }
        Ok(())
    }

    /// Returns the members that still have their bound disks.
    pub(super) fn intact_members(&self) -> Vec<NodeId> {
        let membership = &self.oracle.membership;
        let disks = self.hosts.iter().filter(|host| !host.gone && host.rot.is_none()).map(|host| host.own());
        let intact = disks.filter(|disk| !membership.destroyed_us.contains_key(&disk.id));
        intact.filter(|disk| membership.newest().state_of(*disk).is_some()).map(|disk| disk.node).collect()
    }

    /// Recovers the cluster from all intact disks. If the recovery refers back to a refused removal, the moves never end.
    pub(crate) fn recover_as_advised(&mut self) -> Result<(), Violation> {
        self.recover_from(self.intact_members())
    }

    /// Checks a quorum read of a set against the marks that a quorum had acknowledged.
    pub(super) fn check_marks(&mut self, due: &[String], body: &ReplyBody) -> Result<(), Violation> {
        let ReplyBody::Answer(QueryAnswer::Value { row, .. }) = body else {
            return Err(Violation::safety("answers_fit", format!("a read of a set got {body:?}")));
        };
        let found = match row.as_ref().map(|row| &row.shown) {
            Some(ReadResult::Members { members, .. }) => &members[..],
            _ => &[],
        };
        let Some(missing) = due.iter().find(|mark| !found.iter().any(|member| member == mark.as_bytes()))
        else {
            return Ok(());
        };
        self.counts.add("sets_with_lost_marks", 1);
        let lists = self.hosts.iter().filter_map(|host| host.process.as_ref()?.node.known_lost().ok());
        let names_sets =
            |item| matches!(item, LostItem::Recovery(risks) if risks.keyspace == marks::KEYSPACE);
        let fault = match (self.operators.has_accepted_loss, lists.flatten().any(names_sets)) {
            (true, true) => return Ok(()),
            (true, false) => "the list of lost writes lacks its keyspace",
            (false, _) => "no operator has accepted a loss",
        };
        let message = format!("a quorum acknowledged {missing}, which is gone, and {fault}");
        Err(Violation::safety("no_loss_without_consent", message))
    }
}
