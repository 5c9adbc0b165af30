//! The Raft groups of a node, by their number.

use std::ops::Index;

use types::GroupId;

use super::group::Group;

/// Groups in the order of their numbers. Every poll takes each group out and puts it back, so a group that is taken
/// out keeps its slot. All other methods ignore such a group.
#[derive(Debug, Default)]
pub(super) struct Groups {
    slots: Vec<(GroupId, Option<Box<Group>>)>,
}

impl Groups {
    fn slot(&self, id: GroupId) -> Result<usize, usize> {
        self.slots.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// Adds a group, or puts it back.
    pub fn insert(&mut self, group: Box<Group>) {
        match self.slot(group.id) {
            Ok(at) => self.slots[at].1 = Some(group),
            Err(at) => self.slots.insert(at, (group.id, Some(group))),
        }
    }

    /// Takes a group out until [`Groups::insert`] puts it back.
    pub fn take(&mut self, id: GroupId) -> Option<Box<Group>> {
        let at = self.slot(id).ok()?;
        self.slots[at].1.take()
    }

    /// Removes a group with its slot.
    pub fn remove(&mut self, id: GroupId) -> Option<Box<Group>> {
        let at = self.slot(id).ok()?;
        self.slots.remove(at).1
    }

    pub fn get(&self, id: GroupId) -> Option<&Group> {
        self.slots[self.slot(id).ok()?].1.as_deref()
    }

    pub fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        let at = self.slot(id).ok()?;
        self.slots[at].1.as_deref_mut()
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
        self.slots.iter_mut().filter_map(|(_, group)| group.as_deref_mut())
    }
}

impl Index<GroupId> for Groups {
    type Output = Group;

    fn index(&self, id: GroupId) -> &Group {
        self.get(id).expect("the group runs on this node")
    }
}
