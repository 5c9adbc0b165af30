//! The memtable: applied writes that are not in a checkpoint yet, as an ordered table in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{GroupId, limits::is_history_key};

use crate::{
    GroupState, Row, RowMeta,
    segments::Tails,
    store::{
        backward::Layer,
        format::Place,
        slabs::{self, Slabs},
        table::Table,
    },
};

/// Memory overhead of each change besides its key and value: nodes of the table, and their unused space.
const CHANGE_BYTES: u64 = 176;

/// The newest change of one key.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Put(StoredRow),
    Delete,
}

/// A row whose copies share its value.
#[derive(Clone, Debug)]
pub(super) struct StoredRow {
    pub meta: RowMeta,
    pub value: Value,
}

/// Location of a changed row's value.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// The value is in memory, and the next checkpoint writes it.
    Held(Bytes),
    /// The value is in the last checkpoint. The row was moved from another key, which this memtable deletes or
    /// replaces.
    Placed(Place),
}

/// One group's changes.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupMemtable {
    /// State after the last entry; `None` before the first entry ended.
    pub state: Option<GroupState>,
    pub changes: Table<Change>,
    /// Keys of the history that were deleted and then written again. The checkpoint may have their old rows.
    pub rewritten: BTreeSet<Vec<u8>>,
    pub tails: Tails,
    slabs: Slabs,
    bytes: u64,
}

fn counted_bytes(key_bytes: usize, change: &Change) -> u64 {
    let value_bytes = match change {
        Change::Put(StoredRow { value: Value::Held(value), .. }) => value.len(),
        Change::Put(_) | Change::Delete => 0,
    };
    CHANGE_BYTES + (key_bytes + value_bytes) as u64
}

/// Changes of all groups since a checkpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct Memtable {
    pub groups: BTreeMap<GroupId, GroupMemtable>,
    /// Sums over all groups, which every poll of the node reads.
    changes: u64,
    bytes: u64,
    tail_bytes: u64,
    /// Whether rows of blocks were removed.
    pub releases_segments: bool,
}

impl Memtable {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Approximate memory use in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// One group's part of [`Memtable::bytes`].
    pub fn group_bytes(&self, group: GroupId) -> u64 {
        self.groups.get(&group).map_or(0, |own| own.bytes)
    }

    /// The keys, values and batches that a group has here, in bytes.
    pub fn payload_bytes(&self, group: GroupId) -> u64 {
        let Some(own) = self.groups.get(&group) else { return 0 };
        own.bytes - CHANGE_BYTES * own.changes.len() as u64 + own.tails.batch_bytes()
    }

    /// Approximate memory of the batches, which [`Memtable::bytes`] leaves out.
    pub fn tail_bytes(&self) -> u64 {
        self.tail_bytes
    }

    pub fn append(&mut self, group: GroupId, file: u64, position: u64, batch: Bytes) {
        let tails = &mut self.groups.entry(group).or_default().tails;
        let before = tails.bytes();
        tails.append(file, position, batch);
        self.tail_bytes += tails.bytes() - before;
    }

    /// Number of changed keys.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    pub fn state(&self, group: GroupId) -> Option<GroupState> {
        self.groups.get(&group)?.state
    }

    pub fn change(&self, group: GroupId, key: &[u8]) -> Option<&Change> {
        self.groups.get(&group)?.changes.get(key)
    }

    /// A group's changes from `start` to before `end`, in key order. `start` is not above `end`.
    pub fn range<'a>(
        &'a self,
        group: GroupId,
        start: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> Option<impl Iterator<Item = (&'a [u8], &'a Change)>> {
        Some(self.groups.get(&group)?.changes.range(start, end))
    }

    /// Like [`Memtable::range`], from the highest key down.
    pub fn range_back<'a>(&'a self, group: GroupId, start: &'a [u8], end: &'a [u8]) -> Option<Layer<'a>> {
        let changes = self.groups.get(&group)?.changes.range_back(start, end);
        Some(Box::new(changes.map(|(key, change)| match change {
            Change::Put(row) => Ok((key.to_vec(), Some(row.meta))),
            Change::Delete => Ok((key.to_vec(), None)),
        })))
    }

    pub fn put(&mut self, group: GroupId, key: &[u8], row: Row) {
        let meta = RowMeta::of(&row);
        let own = self.groups.entry(group).or_default();
        let value = Value::Held(own.slabs.keep(row.value, own.bytes));
        self.put_stored(group, key, StoredRow { meta, value });
    }

    pub fn put_stored(&mut self, group: GroupId, key: &[u8], row: StoredRow) {
        self.set(group, key, Change::Put(row));
    }

    pub fn delete(&mut self, group: GroupId, key: &[u8]) {
        self.set(group, key, Change::Delete);
    }

    pub fn set_state(&mut self, group: GroupId, state: GroupState) {
        self.groups.entry(group).or_default().state = Some(state);
    }

    /// Removes a group's changes, and returns them.
    pub fn remove_group(&mut self, group: GroupId) -> Memtable {
        let Some(removed) = self.groups.remove(&group) else { return Memtable::default() };
        let (changes, bytes, tail_bytes) =
            (removed.changes.len() as u64, removed.bytes, removed.tails.bytes());
        self.changes -= changes;
        self.bytes -= bytes;
        self.tail_bytes -= tail_bytes;
        let groups = BTreeMap::from([(group, removed)]);
        Memtable { groups, changes, bytes, tail_bytes, releases_segments: false }
    }

    /// Adds the changes of groups that have none here.
    pub fn add_groups(&mut self, other: Memtable) {
        self.changes += other.changes;
        self.bytes += other.bytes;
        self.tail_bytes += other.tail_bytes;
        self.releases_segments |= other.releases_segments;
        for (group, changes) in other.groups {
            assert!(self.groups.insert(group, changes).is_none(), "group {group} has changes in two places");
        }
    }

    /// Merges newer changes into these.
    pub fn merge(&mut self, newer: Memtable) {
        self.tail_bytes += newer.tail_bytes;
        self.releases_segments |= newer.releases_segments;
        for (id, newer) in newer.groups {
            let group = self.groups.entry(id).or_default();
            group.state = newer.state.or(group.state);
            group.tails.merge(newer.tails);
            group.rewritten.extend(newer.rewritten);
            for (key, change) in newer.changes.entries() {
                let mut change = change.clone();
                // The slabs of `newer` do not count towards this memtable's limit of slabs, so no value may keep them.
                if let Change::Put(StoredRow { value: Value::Held(value), .. }) = &mut change {
                    *value = slabs::apart(value);
                }
                self.set(id, key, change);
            }
        }
    }

    fn set(&mut self, group: GroupId, key: &[u8], change: Change) {
        let group = self.groups.entry(group).or_default();
        let key_bytes = key.len();
        let added = counted_bytes(key_bytes, &change);
        let is_put = matches!(change, Change::Put(_));
        let old = group.changes.insert(key, change);
        if is_put && matches!(old, Some(Change::Delete)) && is_history_key(key) {
            group.rewritten.insert(key.to_vec());
        }
        self.changes += u64::from(old.is_none());
        let removed = old.map_or(0, |old| counted_bytes(key_bytes, &old));
        group.bytes = group.bytes + added - removed;
        self.bytes = self.bytes + added - removed;
    }
}
