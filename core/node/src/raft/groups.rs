//! The Raft groups of a node, by their number.
//!
//! A poll gives a turn only to the *active* groups, and only the *awake* groups get ticks, so that idle shards cost
//! little. Mutable access makes a group active and awake, so no caller can forget to. Only [`Groups::put_to_rest`] makes
//! a group inactive, and only [`Groups::tick_awake`] ends its ticks.

use std::ops::Index;

use fixedbitset::FixedBitSet;
use types::GroupId;

use super::{group::Group, sleep::Needs};

/// Groups in the order of their numbers. A turn takes its group out and puts it back, so a group that is taken out
/// keeps its slot. All other methods ignore such a group.
#[derive(Debug, Default)]
pub(super) struct Groups {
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
