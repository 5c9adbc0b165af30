//! Expected content of a node's write-ahead log: a separate record of every successful append, built from the
//! writes alone. Recovery is compared with it, and so are votes and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use storage::wal::RecoveredWal;
use types::{GroupId, GroupWrite, HardState, LogPosition, WriteBatch};
use xxhash_rust::xxh3::xxh3_64;

/// The durable log of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DurableGroup {
    /// Last hard state.
    hard_state: HardState,
    /// Position before the first entry.
    start: LogPosition,
    /// Term and hash of the data of each entry, by index.
    entries: BTreeMap<u64, (u64, u64)>,
}

impl DurableGroup {
    fn last_index(&self) -> u64 {
        self.entries.last_key_value().map_or(self.start.index, |(index, _)| *index)
    }

    fn apply(&mut self, write: &GroupWrite) {
        if let Some(position) = write.reset {
            self.start = position;
            self.entries.clear();
        }
        if let Some(first) = write.entries.first() {
            self.entries.split_off(&first.index);
        }
        for entry in &write.entries {
            self.entries.insert(entry.index, (entry.term, xxh3_64(&entry.data)));
        }
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
    }
}

/// The content that the durable log of one node must have, by group.
#[derive(Clone, Debug, Default)]
pub struct DurableLog {
    groups: BTreeMap<GroupId, DurableGroup>,
    /// Last entry covered by the state store's durable rows, after an installed snapshot or as found at a start.
    /// The store may be ahead of the log.
    stored: BTreeMap<GroupId, LogPosition>,
    /// Groups that the log may have removed. A recovered log may or may not contain them.
    forgotten: BTreeSet<GroupId>,
}

impl DurableLog {
    /// Records that these batches are durable.
    pub fn append(&mut self, batches: &[WriteBatch]) {
        for write in batches.iter().flat_map(|batch| &batch.groups) {
            if write.reset.is_none() && write.entries.is_empty() && write.hard_state.is_none() {
                continue;
            }
            self.groups.entry(write.group).or_default().apply(write);
        }
    }

    /// Records that the state store's durable rows of a group cover this position.
    pub fn stored(&mut self, group: GroupId, position: LogPosition) {
        self.stored.insert(group, position);
    }

    /// Returns a copy of one group's content.
    pub fn only(&self, group: GroupId) -> DurableLog {
        let mut copy = DurableLog::default();
        copy.groups.extend(self.groups.get(&group).map(|log| (group, log.clone())));
        copy.stored.extend(self.stored.get(&group).map(|position| (group, *position)));
        copy
    }

    /// Records that a group's rows are erased. Returns whether the log has neither a vote nor an entry of the group.
    pub fn erase_rows(&mut self, group: GroupId) -> bool {
        self.stored.remove(&group);
        self.groups.get(&group).is_none_or(|log| *log == DurableGroup::default())
    }

    /// Records which entries the log may remove.
    pub fn retain(&mut self, first_needed: &BTreeMap<GroupId, u64>) {
        let forgotten = first_needed.iter().filter(|(_, needed)| **needed == u64::MAX);
        self.forgotten.extend(forgotten.map(|(group, _)| *group));
    }

    /// Returns the groups in the log.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied()
    }

    /// Returns the last hard state of a group.
    pub fn hard_state(&self, group: GroupId) -> HardState {
        self.groups.get(&group).map_or_else(HardState::default, |log| log.hard_state)
    }

    /// Returns the last index of a group in the log or the state store.
    pub fn last_index(&self, group: GroupId) -> u64 {
        let stored = self.stored.get(&group).map_or(0, |position| position.index);
        self.groups.get(&group).map_or(0, DurableGroup::last_index).max(stored)
    }

    /// Returns the term and the index of a group's last entry in the log or the state store.
    pub fn last_term_and_index(&self, group: GroupId) -> (u64, u64) {
        let stored = self.stored.get(&group).map(|position| (position.term, position.index));
        let logged = self.groups.get(&group).map(|log| match log.entries.last_key_value() {
            Some((index, (term, _))) => (*term, *index),
            None => (log.start.term, log.start.index),
        });
        stored.max(logged).unwrap_or_default()
    }

    /// Whether the log has the entry with this index and term, or the log's start or the state store covers the
    /// index.
    pub fn holds(&self, group: GroupId, index: u64, term: u64) -> bool {
        let stored = self.stored.get(&group).is_some_and(|position| index <= position.index);
        let logged = self.groups.get(&group).is_some_and(|log| {
            index <= log.start.index || log.entries.get(&index).is_some_and(|entry| entry.0 == term)
        });
        stored || logged
    }

    /// Returns the term of the entry before `index` in the log.
    pub fn previous_term(&self, group: GroupId, index: u64) -> Option<u64> {
        let log = self.groups.get(&group)?;
        match index.checked_sub(1)? {
            previous if previous == log.start.index => Some(log.start.term),
            previous => log.entries.get(&previous).map(|entry| entry.0),
        }
    }

    /// Compares the expected content with a recovered log. An interrupted append may be there as a whole or not at
    /// all. Returns the content that is durable from now on, and whether it includes the interrupted append.
    pub fn recover(
        &self,
        interrupted: &[WriteBatch],
        recovered: &RecoveredWal,
    ) -> Result<(DurableLog, bool), String> {
        let without = match self.differs(recovered) {
            None => return Ok((self.clone(), false)),
            Some(difference) => difference,
        };
        let mut with = self.clone();
        with.append(interrupted);
        match with.differs(recovered) {
            None => Ok((with, true)),
            Some(_) => Err(without),
        }
    }

    /// Creates the expected content from a recovered log, for a node whose log content is unknown.
    pub fn adopt(recovered: &RecoveredWal) -> DurableLog {
        let adopted = recovered.groups.iter().map(|(id, group)| {
            let entries = group.entries.iter().map(|entry| (entry.index, (entry.term, xxh3_64(&entry.data))));
            let (hard_state, start) = (group.hard_state, group.start);
            (*id, DurableGroup { hard_state, start, entries: entries.collect() })
        });
        DurableLog { groups: adopted.collect(), ..DurableLog::default() }
    }

    /// Returns group, index, term and data hash of every entry.
    pub fn entries(&self) -> impl Iterator<Item = (GroupId, u64, u64, u64)> + '_ {
        let of = |(group, log): (&GroupId, &DurableGroup)| (*group, log.entries.clone());
        self.groups.iter().map(of).flat_map(|(group, entries)| {
            entries.into_iter().map(move |(index, (term, hash))| (group, index, term, hash))
        })
    }

    fn differs(&self, recovered: &RecoveredWal) -> Option<String> {
        let unknown = recovered.groups.keys().find(|group| !self.groups.contains_key(group));
        if let Some(group) = unknown {
            return Some(format!("group {group} was recovered and never written"));
        }
        let mut groups = self.groups.iter();
        groups.find_map(|(id, group)| {
            if self.forgotten.contains(id) {
                return None;
            }
            let Some(found) = recovered.groups.get(id) else {
                return Some(format!("group {id} was durable and is missing"));
            };
            if found.hard_state != group.hard_state {
                let (found, durable) = (found.hard_state, group.hard_state);
                return Some(format!("group {id}: recovered {found:?}, durable was {durable:?}"));
            }
            let last = found.start.index + found.entries.len() as u64;
            if last != group.last_index() {
                return Some(format!(
                    "group {id}: recovered up to {last}, durable was {}",
                    group.last_index()
                ));
            }
            let wrong = found
                .entries
                .iter()
                .find(|entry| group.entries.get(&entry.index) != Some(&(entry.term, xxh3_64(&entry.data))));
            wrong.map(|entry| format!("group {id}: entry {} is not the one that was durable", entry.index))
        })
    }
}
