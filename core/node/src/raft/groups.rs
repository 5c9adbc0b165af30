//! The Raft groups of a node, by their number, and the state that they share.
//!
//! A poll gives a turn only to the *active* groups, and only the *awake* groups get ticks, so that idle shards cost
//! little. Mutable access makes a group active and awake, so no caller can forget to. Only [`Groups::put_to_rest`] makes
//! a group inactive, and only [`Groups::tick_awake`] ends its ticks.

use std::{collections::BTreeMap, ops::Index};

use fixedbitset::FixedBitSet;
use raft_group::GroupOutput;
use types::{GroupId, NodeId, Now};
use wire::message::RaftMessage;

use super::{
    group::Group,
    parts::{
        cuts::Forks, lost_writes::LostSummary, programs::runtime::ProgramRuntime, streams::pace::KeyUse,
        strong_reads::follower_reads::ReadIndexAnswer,
    },
    replica::{
        byte_budget::ByteBudget,
        sleep::{Leaderships, Needs},
        slow_log::LeadershipTransfers,
        snapshots::{catch_up::CatchUps, transfer::OutgoingSnapshots},
        staleness::Staleness,
    },
    requests::Requests,
};

/// The numbers of transfers begin at the wall time of the start, shifted by this many bits. No node starts 65,536
/// transfers per millisecond, so the numbers rise across restarts.
const TRANSFERS_PER_MS_BITS: u32 = 16;

/// All Raft groups of a node, the meta group included.
#[derive(Debug)]
pub(crate) struct RaftGroups {
    pub(super) groups: Groups,
    pub(super) led: Leaderships,
    /// Proofs of the ends of the logs that this node has asked about, and of which it has no replica.
    pub(super) remote_ends: BTreeMap<GroupId, Staleness>,
    pub(super) requests: Requests,
    pub(super) lost: LostSummary,
    pub(super) sending: OutgoingSnapshots,
    pub(super) catch_ups: CatchUps,
    /// Answers of leaders to ReadIndex requests, until their groups' turns.
    pub(super) read_index_answers: Vec<ReadIndexAnswer>,
    /// Replicas that were found to differ before the last stop, with the index, until their groups start.
    pub(super) differing: BTreeMap<GroupId, u64>,
    /// Entry bytes applied since the last checkpoint began.
    pub(super) applied_bytes: u64,
    /// The output of a finished turn. It is empty, and the next turn reuses its buffers.
    pub(super) spare_output: Option<Box<GroupOutput>>,
    /// `Some` on a lane, which sends no snapshots: the snapshots that its groups' followers need.
    pub(super) postponed_snapshots: Option<Vec<(GroupId, NodeId, RaftMessage)>>,
    pub(super) slow_log: LeadershipTransfers,
    pub(super) key_use: KeyUse,
    pub(super) runtime: ProgramRuntime,
    /// Limits the blocks that this node copies or verifies while it joins or leaves.
    pub(super) move_budget: ByteBudget,
    /// Limits the rows that this node's learners get. If they shared `move_budget`, rows or blocks could starve.
    pub(super) rows_budget: ByteBudget,
    /// While the disk is full: when this node next tries to transfer the leadership of its groups.
    pub(super) transfer_not_before_ms: u64,
    /// Whether this node has been a data node since its start.
    pub was_data_node: bool,
    pub forks: Forks,
}

impl RaftGroups {
    pub fn new(now: Now, differing: BTreeMap<GroupId, u64>) -> RaftGroups {
        RaftGroups {
            groups: Groups::default(),
            led: Leaderships::default(),
            remote_ends: BTreeMap::new(),
            requests: Requests::default(),
            lost: LostSummary::unread(),
            sending: OutgoingSnapshots::new(now.wall_ms << TRANSFERS_PER_MS_BITS),
            catch_ups: CatchUps::default(),
            read_index_answers: Vec::new(),
            differing,
            applied_bytes: 0,
            spare_output: None,
            postponed_snapshots: None,
            was_data_node: false,
            forks: Forks::default(),
            slow_log: LeadershipTransfers::default(),
            key_use: KeyUse::default(),
            runtime: ProgramRuntime::default(),
            move_budget: ByteBudget::default(),
            rows_budget: ByteBudget::default(),
            transfer_not_before_ms: 0,
        }
    }

    /// All groups that run here, the meta group first.
    pub fn ids(&self) -> Vec<GroupId> {
        self.groups.ids()
    }

    /// The groups that need a turn, the meta group first.
    pub fn active(&self) -> impl Iterator<Item = &Group> {
        self.groups.active()
    }

    /// The groups that get the next tick.
    pub fn awake(&self) -> impl Iterator<Item = &Group> {
        self.groups.awake()
    }

    /// The first group above `after` that needs a turn.
    pub fn next_active(&self, after: Option<GroupId>) -> Option<GroupId> {
        self.groups.next_active(after)
    }

    /// Gives a group a turn in the next poll.
    pub fn activate(&mut self, id: GroupId) {
        self.groups.activate(id);
    }

    pub fn get(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(id)
    }

    pub fn meta(&self) -> &Group {
        self.get(GroupId::META).expect("the meta group always runs")
    }

    /// Takes a group out for work that needs the group and the node's shared state at once.
    pub(super) fn with_group<T>(
        &mut self,
        id: GroupId,
        work: impl FnOnce(&mut RaftGroups, &mut Group) -> T,
    ) -> T {
        let mut group = self.groups.take(id).expect("the caller found it");
        let done = work(self, &mut group);
        self.groups.insert(group);
        done
    }
}

/// Groups in the order of their numbers. A turn takes its group out and puts it back, so a group that is taken out
/// keeps its slot. All other methods ignore such a group.
#[derive(Debug, Default)]
pub(in crate::raft) struct Groups {
    slots: Vec<(GroupId, Option<Box<Group>>)>,
    /// One bit for each slot.
    active: FixedBitSet,
    awake: FixedBitSet,
}

impl Groups {
    fn slot(&self, id: GroupId) -> Result<usize, usize> {
        self.slots.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// The slot of a group, which becomes active.
    fn slot_mut(&mut self, id: GroupId) -> Option<&mut Option<Box<Group>>> {
        let at = self.slot(id).ok()?;
        self.active.insert(at);
        self.awake.insert(at);
        Some(&mut self.slots[at].1)
    }

    /// Also adapts the bits to slots that have moved.
    fn activate_all(&mut self) {
        self.active.grow(self.slots.len());
        self.active.clear();
        self.active.insert_range(..self.slots.len());
        self.awake.clone_from(&self.active);
    }

    /// Adds a group, or puts it back.
    pub fn insert(&mut self, group: Box<Group>) {
        match self.slot(group.id()) {
            Ok(at) => {
                self.slots[at].1 = Some(group);
                self.awake.insert(at);
                self.active.insert(at);
            }
            Err(at) => {
                self.slots.insert(at, (group.id(), Some(group)));
                self.activate_all();
            }
        }
    }

    /// Takes a group out until [`Groups::insert`] puts it back.
    pub fn take(&mut self, id: GroupId) -> Option<Box<Group>> {
        self.slot_mut(id)?.take()
    }

    /// Removes a group with its slot.
    pub fn remove(&mut self, id: GroupId) -> Option<Box<Group>> {
        let (_, group) = self.slots.remove(self.slot(id).ok()?);
        self.activate_all();
        group
    }

    /// Gives a group a turn in the next poll. Returns whether the group runs here.
    pub fn activate(&mut self, id: GroupId) -> bool {
        self.slot_mut(id).is_some_and(|group| group.is_some())
    }

    /// Makes a group inactive if it [is idle](Group::is_idle). Call it directly after the group's turn.
    pub fn put_to_rest(&mut self, id: GroupId) {
        if let Ok(at) = self.slot(id)
            && self.slots[at].1.as_deref().is_some_and(Group::is_idle)
        {
            self.active.remove(at);
        }
    }

    pub fn get(&self, id: GroupId) -> Option<&Group> {
        self.slots[self.slot(id).ok()?].1.as_deref()
    }

    pub fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.slot_mut(id)?.as_deref_mut()
    }

    pub fn ids(&self) -> Vec<GroupId> {
        let mut ids = Vec::with_capacity(self.slots.len());
        ids.extend(self.slots.iter().filter(|(_, group)| group.is_some()).map(|(id, _)| *id));
        ids
    }

    pub fn values(&self) -> impl Iterator<Item = &Group> {
        self.slots.iter().filter_map(|(_, group)| group.as_deref())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.activate_all();
        self.slots.iter_mut().filter_map(|(_, group)| group.as_deref_mut())
    }

    /// Gives a group the next tick.
    pub fn wake(&mut self, id: GroupId) {
        if let Ok(at) = self.slot(id) {
            self.awake.insert(at);
        }
    }

    pub fn wake_if(&mut self, picks: impl Fn(&Group) -> bool) {
        self.awake
            .extend((0..self.slots.len()).filter(|at| self.slots[*at].1.as_deref().is_some_and(&picks)));
    }

    pub fn tick_awake<E>(&mut self, mut tick: impl FnMut(&mut Group) -> Result<Needs, E>) -> Result<(), E> {
        for at in self.awake.clone().ones() {
            let Some(group) = &mut self.slots[at].1 else { continue };
            let needs = tick(group)?;
            self.awake.set(at, needs.ticks);
            if needs.turn {
                self.active.insert(at);
            }
        }
        Ok(())
    }

    pub fn awake(&self) -> impl Iterator<Item = &Group> {
        self.awake.ones().filter_map(|at| self.slots[at].1.as_deref())
    }

    pub fn active(&self) -> impl Iterator<Item = &Group> {
        self.active.ones().filter_map(|at| self.slots[at].1.as_deref())
    }

    /// The first active group whose number is above `after`.
    pub fn next_active(&self, after: Option<GroupId>) -> Option<GroupId> {
        let first = self.slots.partition_point(|(id, _)| Some(*id) <= after);
        let mut later =
            (first.max(self.active.minimum()?)..=self.active.maximum()?).filter(|at| self.active[*at]);
        later.find_map(|at| self.slots[at].1.is_some().then_some(self.slots[at].0))
    }
}

impl Index<GroupId> for Groups {
    type Output = Group;

    fn index(&self, id: GroupId) -> &Group {
        self.get(id).expect("the group runs on this node")
    }
}
