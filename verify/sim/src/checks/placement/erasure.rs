//! `erasure_loses_nothing`, and the part of `replica_ids_are_used_once` about replicas that leave a disk and return.

use storage::Files;
use types::{
    GroupId, NodeId, Replica,
    topology::{ReplicaState, ShardPlacement},
};

use crate::{
    checks::{invariants::CheckOutcome, oracle::Oracle},
    machine::{
        host::{Host, disk_of},
        summaries::MembersSummary,
    },
    world::{World, failure::Violation},
};

/// A byte of a stream's record that only one replica has kept.
#[derive(Debug)]
pub(crate) struct LastCopy {
    pub group: GroupId,
    /// The node of that replica.
    pub node: NodeId,
    pub file: String,
    pub offset: usize,
    pub byte: u8,
}

impl LastCopy {
    fn is_damaged_on(&self, host: &Host) -> bool {
        let found = host.files.contents(&self.file).and_then(|bytes| bytes.get(self.offset).copied());
        found.is_some_and(|byte| byte != self.byte)
    }
}

fn loss(group: GroupId, member: Replica, what: &str) -> Result<(), Violation> {
    Err(Violation::safety("erasure_loses_nothing", format!("group {group}: {member:?} {what}")))
}

fn reuse(group: GroupId, member: Replica, what: &str) -> Result<(), Violation> {
    Err(Violation::safety("replica_ids_are_used_once", format!("group {group}: {member:?} {what}")))
}

impl Oracle {
    /// Checks that a running replica was never erased, and that its group has no voter that may be.
    pub(crate) fn check_member(&self, group: GroupId, member: Replica) -> Result<(), Violation> {
        if self.placements.erased.contains(&(group, member.id)) {
            return reuse(group, member, "runs after its erasure");
        }
        let mut voters = self.membership.last(group).into_iter().flat_map(|members| members.all_voters());
        match voters.find(|voter| self.placements.retired.contains(&(group, voter.id))) {
            Some(voter) => loss(group, voter, "is marked as erasing, and votes"),
            None => Ok(()),
        }
    }
}

impl World {
    /// Checks the replicas of a placement against those of its predecessor.
    pub(super) fn check_replicas(
        &mut self,
        group: GroupId,
        before: Option<&ShardPlacement>,
        after: &ShardPlacement,
    ) -> Result<(), Violation> {
        for old in before.into_iter().flat_map(|before| &before.replicas) {
            if after.replicas.iter().all(|replica| replica.member != old.member) {
                self.check_dropped(group, old.member).unless_left_out()?;
            }
        }
        for replica in &after.replicas {
            let (member, placements) = (replica.member, &mut self.oracle.placements);
            let (key, is_erasing) = ((group, member.id), replica.state == ReplicaState::Erasing);
            if placements.dropped.contains(&key) || !is_erasing && placements.retired.contains(&key) {
                reuse(group, member, "returns to the placement").unless_left_out()?;
            }
            let host = &mut self.hosts[member.node.0 as usize];
            if is_erasing && placements.retired.insert(key) && host.replica == disk_of(member.id) {
                host.retired.entry(group).or_default().insert(member.id, host.durable.only(group));
                self.check_spared(group, member).unless_left_out()?;
            }
        }
        Ok(())
    }

    /// Checks a replica whose erasure begins or ends.
    pub(super) fn check_erased(&mut self, node: NodeId, group: GroupId) -> Result<(), Violation> {
        let last = self.oracle.last_member(group, node);
        let own = last.filter(|id| disk_of(*id) == self.hosts[node.0 as usize].replica);
        let Some(member) = own.map(|id| Replica { node, id }) else { return Ok(()) };
        self.oracle.placements.erased.insert((group, member.id));
        let placed = self.oracle.placements.shards.get(&group).and_then(|shard| shard.row.on(node));
        match placed.filter(|placed| placed.member == member).map(|placed| placed.state) {
            Some(ReplicaState::Erasing) => self.check_spared(group, member),
            Some(state) => loss(group, member, &format!("is erased in the state {state:?}")),
            None => Ok(()),
        }
    }

    /// Checks that a shard can spare a member: a quorum of the others has all committed entries, and all blocks.
    fn check_spared(&self, group: GroupId, member: Replica) -> Result<(), Violation> {
        let placements = &self.oracle.placements;
        let Some(members) = self.oracle.membership.last(group) else { return Ok(()) };
        let failed =
            |what: &str| loss(group, member, &format!("is erased, {what}: {}", MembersSummary(members)));
        if members.all_voters().any(|voter| voter == member) {
            return failed("and votes");
        }
        let host = |node: NodeId| &self.hosts[node.0 as usize];
        // A recovery continues above the entries that were committed before it.
        if let Some((index, term)) =
            self.oracle.last_committed(group).filter(|(index, _)| *index >= members.index)
        {
            let keeps = |node| {
                let kept = members.replica_of(node).filter(|id| !placements.retired.contains(&(group, *id)));
                kept.is_some() && host(node).held_as(kept, (group, index, term))
            };
            // The new voters of a joint change need not have its entry yet.
            let outgoing = members.outgoing.iter().map(|voter| voter.node);
            if !members.is_quorum(keeps) && !types::members::is_majority(outgoing, keeps) {
                return failed(&format!("and no quorum has entry {index} of term {term}"));
            }
        }
        match placements.last_copy.as_ref().filter(|copy| (copy.group, copy.node) == (group, member.node)) {
            Some(copy) if !members.is_quorum(|node| !copy.is_damaged_on(host(node))) => {
                failed(&format!("and no quorum has {copy:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks a member that its placement no longer names. The shard may now return to the disk, so nothing of the
    /// member may be left there.
    fn check_dropped(&mut self, group: GroupId, member: Replica) -> Result<(), Violation> {
        self.oracle.placements.dropped.insert((group, member.id));
        let (topology, host) = (self.oracle.membership.newest(), &mut self.hosts[member.node.0 as usize]);
        if topology.is_lost(member) || topology.is_removed(member) || host.replica != disk_of(member.id) {
            return Ok(());
        }
        if !self.oracle.placements.retired.contains(&(group, member.id)) {
            return loss(group, member, "leaves the placement, and was never marked as erasing");
        }
        let prefix = format!("seg-{}-", group.0);
        // A backup pins the files that it reads, and a failed cut keeps its forks for a minute.
        let may_be_pinned = self.shop.open_cuts.get() > 0
            || self.shop.exported.borrow().contains(&(member.node, group.shard_number().unwrap_or(0)));
        let remains = [
            (!host.durable.erase_rows(group), "its log"),
            (
                host.process.as_ref().is_some_and(|process| process.node.stored_groups().contains(&group)),
                "rows",
            ),
            (
                !may_be_pinned
                    && host.files.list().unwrap_or_default().iter().any(|file| file.starts_with(&prefix)),
                "segments",
            ),
        ];
        match remains.into_iter().find(|(is_left, _)| *is_left) {
            Some((_, what)) => {
                reuse(group, member, &format!("is erased, and leaves {what} to the next member"))
            }
            None => Ok(()),
        }
    }
}
