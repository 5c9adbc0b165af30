//! Members that forget votes or acknowledgements: their disk returns to an earlier state, loses the end of its log,
//! is lost completely, or never stored what it reported as synced.
//!
//! Consensus does not survive that in general. A member that forgets a vote may vote twice, and one
//! that forgets an entry may help to elect a leader that never had it. An emptied disk, or a copy that lacks a start
//! that all others know of, may return at any time: the others reject it until the faults end and it is removed
//! ([`crate::machine::rosters`]). A disk with false syncs, or one whose log lost its end, cannot be detected. For these
//! the simulator checks, with every invariant in force, that such a member may safely return once each of the remaining
//! others
//!
//! - follows, or is, one and the same leader that runs, in one term;
//! - knows to be committed all that was committed when the member forgot, and, unless that leader was elected since,
//!   all that the member had acknowledged; and
//! - at least a second has passed, so that no read lease depends on its acknowledgements.
//!
//! Then no acknowledged write is lost, and the member catches up, refuses to start with an error, or visibly stays
//! behind. A member that stays behind until the end is removed, like a machine that is lost permanently, and the
//! others must still meet all guarantees. Only one member forgets at a time: a majority must not depend on it.

use std::collections::{BTreeMap, BTreeSet};

use node::{Participation, Roster};
use scenario::Fault;
use storage::MemFiles;
use types::{GroupId, NodeId, ReplicaId, Role};

use super::End;
use crate::{
    machine::{
        durable::DurableLog,
        host::{Host, disk_of},
        rosters::Labels,
    },
    world::{
        World,
        event::Recovery,
        failure::Violation,
        plan::{MS, SECOND},
    },
};

/// Time after which no leader's lease depends on an acknowledgement of an absent member.
const AWAY_US_MIN: u64 = SECOND;

/// State of a member before it lost acknowledged data.
#[derive(Clone, Debug)]
pub(crate) struct StateBeforeLoss {
    /// Content of the log before the loss.
    had: DurableLog,
    /// Last committed index of each group at the loss, for all groups that had committed entries or entries on the
    /// lost disk.
    committed: BTreeMap<GroupId, u64>,
    /// Time of the loss, in virtual microseconds.
    at_us: u64,
    /// Whether the remaining content is unknown, so that any content that the log accepts is believed.
    pub(crate) unsure: bool,
    /// Whether the member has started again since.
    back: bool,
}

impl StateBeforeLoss {
    /// Returns the index up to which a group's log must be committed, in a given term, so that nothing depends on
    /// the lost entries. A leader elected since does not count earlier acknowledgements of the member.
    fn needed(&self, group: GroupId, committed: u64, term: u64) -> u64 {
        if term > self.had.hard_state(group).term {
            committed
        } else {
            committed.max(self.had.last_index(group))
        }
    }
}

impl Host {
    /// Whether the disk has lost data, or the machine is lost for good.
    pub(crate) fn is_unreliable(&self) -> bool {
        let damaged = self.rot.is_some() || self.is_damaged();
        self.troubles.may_forget() || self.gone || self.image.is_some() || damaged
    }

    fn is_damaged(&self) -> bool {
        self.damaged.is_some() || self.forgot.is_some()
    }

    /// Whether the entry was on a disk that the machine has lost, or that has lost it.
    pub(crate) fn lost(&self, group: GroupId, index: u64, term: u64) -> bool {
        let with_it = (self.gone && !self.is_drained).then_some(&self.durable);
        let was_lost = |number: usize| self.former.get(number).is_none_or(|disk| !disk.is_drained);
        let earlier = self.lost_disks.iter().enumerate().filter(|(number, _)| was_lost(*number));
        earlier.map(|(_, disk)| disk).chain(with_it).any(|disk| disk.holds(group, index, term))
    }

    /// Whether the entry was on the disk when it was acknowledged, even if the disk has lost it since.
    pub(crate) fn held(&self, group: GroupId, index: u64, term: u64) -> bool {
        self.held_as(None, (group, index, term))
    }

    /// Whether a replica that was erased since had the entry.
    pub(crate) fn held_before_erasure(&self, group: GroupId, index: u64, term: u64) -> bool {
        self.retired.get(&group).is_some_and(|logs| logs.values().any(|log| log.holds(group, index, term)))
    }

    /// Whether one member of the group had the entry, or any member on this machine.
    pub(crate) fn held_as(
        &self,
        replica: Option<ReplicaId>,
        (group, index, term): (GroupId, u64, u64),
    ) -> bool {
        if let Some(log) = replica.and_then(|member| self.retired.get(&group)?.get(&member)) {
            return log.holds(group, index, term);
        }
        let counts = |id: ReplicaId| replica.is_none_or(|replica| disk_of(replica) == id);
        let present = self.forgot.iter().map(|forgot| &forgot.had).chain([&self.durable]);
        let former = self.former.iter().zip(&self.lost_disks).filter(|(disk, _)| counts(disk.replica));
        let mut logs = present.filter(|_| counts(self.replica)).chain(former.map(|(_, log)| log));
        logs.any(|log| log.holds(group, index, term))
            || replica.is_none() && self.held_before_erasure(group, index, term)
    }
}

impl World {
    /// Whether one more member may lose data: no member lacks acknowledged data now, and a majority remains without
    /// one more.
    pub(super) fn may_forget(&mut self) -> bool {
        self.notice_caught_up();
        let unreliable = self.hosts.iter().filter(|host| host.is_unreliable());
        let gone = self.hosts.iter().filter(|host| host.gone).count();
        // A foreign row needs a majority of correct replicas.
        let is_needed = self.plan.swarm.is_some() && self.oracle.foreign.is_some();
        unreliable.count() == gone && gone < (self.hosts.len() - 1) / 2 && !is_needed
    }

    /// Injects a loss of acknowledged data. Returns whether the fault was possible.
    pub(super) fn harm_memory(&mut self, kind: Fault, node: NodeId) -> bool {
        let number = node.0 as usize;
        if !self.may_forget() || self.hosts[number].is_unreliable() {
            return false;
        }
        match kind {
            Fault::LyingSync => {
                self.hosts[number].troubles.lie(true);
                self.later(2 * SECOND, Recovery::Expose(node));
            }
            Fault::StaleRestore => {
                let host = &mut self.hosts[number];
                if host.process.is_none() {
                    return false;
                }
                let image = host.files.copy();
                image.crash(&mut || 1);
                host.image = Some((image, host.durable.clone(), host.labels.clone()));
                // The other nodes know of a start that the image does not contain.
                self.end_and_restart(node, End::Kill);
                self.later(2 * SECOND, Recovery::Restore(node));
            }
            Fault::LostTail => {
                self.end(node, End::Kill);
                if !super::rot::lose_tail(&self.hosts[number].files, &mut self.dice) {
                    self.start_later(node, 400 * MS);
                    return false;
                }
                self.forget(node, true);
            }
            Fault::DiskLoss if self.dice.chance(400) => {
                self.take_away(node);
                self.counts.add("lost_for_good", 1);
            }
            Fault::DiskLoss => self.empty_disk(node),
            Fault::MisdirectedWrite => {
                let luck = self.dice.next();
                self.hosts[number].troubles.misdirect_write(luck);
                self.later(SECOND, Recovery::Expose(node));
            }
            kind => unreachable!("{kind} makes no member forget"),
        }
        true
    }

    /// Ends the process on a disk that lied about syncs or misplaced a write. From now on only the actual content
    /// of the disk counts.
    pub(super) fn expose(&mut self, node: NodeId) {
        let host = &self.hosts[node.0 as usize];
        if !self.in_chaos() || !(host.troubles.lies() || host.troubles.misdirected()) {
            host.troubles.clear();
            return;
        }
        let end = if host.troubles.lies() { End::Power } else { End::Kill };
        self.end_and_restart(node, end);
    }

    /// Replaces the disk's content with an older image.
    pub(super) fn restore_image(&mut self, node: NodeId) {
        let Some((files, durable, labels)) = self.hosts[node.0 as usize].image.take() else { return };
        if !self.in_chaos() {
            return;
        }
        self.end(node, End::Power);
        self.forget(node, false);
        let host = &mut self.hosts[node.0 as usize];
        (host.files, host.durable, host.labels) = (files, durable, labels);
        host.interrupted.clear();
    }

    /// Gives a machine an empty disk.
    pub(crate) fn empty_disk(&mut self, node: NodeId) {
        self.end(node, End::Power);
        self.forget(node, false);
        let host = &mut self.hosts[node.0 as usize];
        (host.files, host.durable, host.labels) = (MemFiles::new(), DurableLog::default(), Labels::default());
        host.interrupted.clear();
        host.damaged = None;
        host.troubles.clear();
        self.counts.add("disks_emptied", 1);
    }

    /// Removes a machine for good, without a replacement.
    pub(crate) fn take_away(&mut self, node: NodeId) {
        self.end(node, End::Power);
        self.hosts[node.0 as usize].gone = true;
    }

    /// Records that a node's disk has lost acknowledged data. The node starts again when the module's conditions
    /// allow it.
    pub(super) fn forget(&mut self, node: NodeId, unsure: bool) {
        let host = &mut self.hosts[node.0 as usize];
        let had = host.forgot.take().map_or_else(|| host.durable.clone(), |forgot| forgot.had);
        host.lost_disks.push(host.durable.clone());
        let mut committed = self.oracle.all_committed();
        // In a young group the node may have acknowledged entries that no checker knows to be committed yet.
        for group in had.groups() {
            committed.entry(group).or_insert(0);
        }
        host.forgot = Some(StateBeforeLoss { had, committed, at_us: self.now_us, unsure, back: false });
        host.troubles.clear();
        self.counts.add("members_forgot", 1);
        self.start_later(node, SECOND);
    }

    /// Whether a node may start. A node that has lost data must meet the module's conditions.
    pub(crate) fn may_start(&self, node: NodeId) -> bool {
        let host = &self.hosts[node.0 as usize];
        let Some(forgot) = host.forgot.as_ref().filter(|forgot| !forgot.back) else { return !host.gone };
        if !host.gone && self.is_recognized(node) {
            return true;
        }
        if host.gone || self.now_us < forgot.at_us + AWAY_US_MIN || self.options.forgetful_return_at_once {
            return !host.gone && self.options.forgetful_return_at_once;
        }
        forgot.committed.iter().all(|(group, committed)| self.others_hold(node, forgot, *group, *committed))
    }

    fn others_hold(&self, node: NodeId, forgot: &StateBeforeLoss, group: GroupId, committed: u64) -> bool {
        let others = || self.hosts.iter().filter(|other| other.id != node && !other.gone);
        let raft = |host: &Host| {
            let process = host.process.as_ref().filter(|_| !host.paused)?;
            process.node.raft(group).map(|raft| raft.status())
        };
        if others().all(|other| other.process.is_some() && raft(other).is_none()) {
            // The keyspace was deleted.
            return true;
        }
        let Some(leading) = others().filter_map(raft).find(|status| status.role == Role::Leader) else {
            return false;
        };
        let needed = forgot.needed(group, committed, leading.term);
        others().all(|other| {
            raft(other).is_some_and(|status| {
                status.term == leading.term && status.leader == leading.leader && status.commit >= needed
            })
        })
    }

    /// Records that a node has started after a loss.
    ///
    /// # Errors
    /// If its log contains an entry that no leader ever wrote.
    pub(crate) fn on_return(&mut self, node: NodeId) -> Result<(), Violation> {
        let host = &mut self.hosts[node.0 as usize];
        if let Some(forgot) = host.forgot.as_mut().filter(|forgot| !forgot.back) {
            forgot.back = true;
            self.counts.add("forgetful_returned", 1);
            return self.oracle.check_adopted(node, &host.durable);
        }
        Ok(())
    }

    /// Counts nodes as reliable again once they have recovered the data that they had lost.
    fn notice_caught_up(&mut self) {
        let running: Vec<(NodeId, BTreeSet<GroupId>)> = self
            .hosts
            .iter()
            .filter_map(|host| Some((host.id, host.process.as_ref()?.node.groups().into_iter().collect())))
            .collect();
        for host in &mut self.hosts {
            let Some(forgot) = host.forgot.as_ref().filter(|forgot| forgot.back) else { continue };
            let id = host.id;
            // If the node does not run a group, the group was deleted, or the node has not heard of it yet.
            let deleted = |group: &GroupId| {
                running.iter().filter(|(other, _)| *other != id).all(|(_, groups)| !groups.contains(group))
            };
            // In an idle cluster, a refused disk may lack no entry.
            let is_member = host.roster.as_ref().map(Roster::standing) == Some(Participation::Member);
            let Some(process) = host.process.as_ref().filter(|_| is_member) else { continue };
            let again = forgot.committed.iter().all(|(group, committed)| {
                let Some(status) = process.node.raft(*group).map(|raft| raft.status()) else {
                    return deleted(group);
                };
                status.commit >= forgot.needed(*group, *committed, status.term)
            });
            if again {
                host.forgot = None;
                self.counts.add("forgetful_caught_up", 1);
            }
        }
    }

    /// Removes the nodes that have not recovered their data when the faults end. Nothing is expected of them.
    pub(super) fn take_forgetful_away(&mut self) {
        self.notice_caught_up();
        for node in (0..self.machines()).map(NodeId) {
            let host = &mut self.hosts[node.0 as usize];
            host.image = None;
            if host.gone {
                continue;
            }
            if host.forgot.is_some() || (host.process.is_none() && host.troubles.misdirected()) {
                self.take_away(node);
                self.counts.add("forgetful_taken_away", 1);
            }
            self.hosts[node.0 as usize].troubles.clear();
        }
    }
}
