//! Every past state of every group, computed from the committed entries. Watches, reads at a revision and histories
//! are compared with it. It applies each entry once, to its own rows, and keeps the results; it has no compaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use keyspace::{
    Command, Effect, KeyRange, LogCommand, Outcome,
    codec::encode_command,
    commit::{CommitState, Step},
    entry::decode_entry,
    program::{self, ProgramEntry},
    reshard::passes,
};
use storage::{GroupState, ReadRows, Row, RowMeta, ShortRow, StoreError, WriteRows};
use types::{Entry, GroupId, LogPosition, limits::is_reserved_key};

use crate::world::failure::Violation;

/// The change of a key: its row before and after.
pub type Change = (Vec<u8>, Option<Row>, Option<Row>);

/// The state of every group at every revision, computed from the committed entries.
#[derive(Debug, Default)]
pub struct RevisionHistory {
    groups: BTreeMap<GroupId, Line>,
    /// The commands that the world has not taken yet, in the order of their commits; `None` if it needs none.
    applied: Option<Vec<AppliedCommand>>,
    /// See [`RevisionHistory::check_carried_rows`].
    wrong_row: Option<String>,
}

/// A committed command with its effect.
#[derive(Debug)]
pub(crate) struct AppliedCommand {
    pub group: GroupId,
    pub index: u64,
    pub command: Command,
    /// Whether the write may have been acknowledged before its commit.
    pub is_early: bool,
    pub effect: Effect,
    /// The group's revision after the command.
    pub revision: u64,
    pub changes: Vec<Change>,
}

impl AppliedCommand {
    pub fn step(&self) -> Option<&Step> {
        if let Command::Step { step, .. } = &self.command { Some(step) } else { None }
    }
}

/// The past of one group, up to the first entry that was not seen.
#[derive(Debug, Default)]
pub struct Line {
    rows: Rows,
    commits: CommitState,
    /// The newest rows of clients' keys, with their whole values.
    newest: BTreeMap<Vec<u8>, Row>,
    /// Entries after a gap.
    held: BTreeMap<u64, Entry>,
    /// Changes of each revision, in key order. Revisions without changes are absent.
    changes: BTreeMap<u64, Vec<Change>>,
    /// The index after which the replay began.
    first_index: u64,
    /// The revision after each later entry.
    revisions: Vec<u64>,
    /// The highest revision up to which an entry compacted the history.
    floor: u64,
    /// The highest revision before which an entry compacted the history.
    compacted_before: u64,
    /// The index of the entry that has ended a reshard's passes; 0 without one.
    opened_index: u64,
}

/// A compaction that a leader started on its own initiative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// The revision up to which history was compacted.
    pub floor: u64,
    /// The group's revision at the compaction.
    pub revision: u64,
}

impl RevisionHistory {
    /// Creates an empty history, which may keep the commands for [`RevisionHistory::take_applied`].
    pub(crate) fn new(keeps_commands: bool) -> RevisionHistory {
        RevisionHistory { groups: BTreeMap::new(), applied: keeps_commands.then(Vec::new), wrong_row: None }
    }

    /// Takes the commands that were applied since the last call.
    pub(crate) fn take_applied(&mut self) -> Vec<AppliedCommand> {
        self.applied.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Records a group whose revisions begin above `from`. The group has a past before its first entry.
    pub fn begin(&mut self, group: GroupId, from: u64) {
        self.groups.entry(group).or_insert_with(|| Line::above(group, from));
    }

    /// Applies a committed entry of a group whose revisions begin above `from`, and the entries that waited for it.
    /// Returns the compactions among them that a leader started.
    pub fn on_commit(&mut self, group: GroupId, from: u64, entry: &Entry) -> Vec<Compaction> {
        let line = self.groups.entry(group).or_insert_with(|| Line::above(group, from));
        let mut compactions = Vec::new();
        if entry.index > line.rows.state.applied_index {
            line.held.entry(entry.index).or_insert_with(|| entry.clone());
        }
        while let Some(next) = line.held.remove(&(line.rows.state.applied_index + 1)) {
            let (before, index) = (line.revision(), next.index);
            self.wrong_row = self.wrong_row.take().or_else(|| line.wrong_carried_row(group, &next));
            let Some(effect) = line.apply(group, LogPosition { index, term: next.term }, &next.data) else {
                continue;
            };
            let LogCommand { terms, command } =
                decode_entry(&next.data).expect("only a command has an effect");
            // Restored rows have no history.
            if matches!(command, Command::Restore { .. }) && line.revision() > before {
                line.floor = line.revision();
            }
            compactions.extend(line.follow_compaction(&command));
            if let Some(applied) = &mut self.applied {
                let (revision, is_early) = (line.revision(), terms.early.is_some());
                let changes = line.changes.range(before + 1..).flat_map(|(_, own)| own).cloned().collect();
                applied.push(AppliedCommand { group, index, command, is_early, effect, revision, changes });
            }
        }
        compactions
    }

    /// Checks the rows that the entries since the last call have carried.
    pub(crate) fn check_carried_rows(&mut self) -> Result<(), Violation> {
        self.wrong_row
            .take()
            .map_or(Ok(()), |message| Err(Violation::safety("carried_rows_are_current", message)))
    }

    /// Begins a group's past anew, with the rows that a recovery has left.
    pub(crate) fn restart(&mut self, group: GroupId, source: &dyn ReadRows) -> Result<(), StoreError> {
        let state = source.state(group);
        let mut line = Line { first_index: state.applied_index, floor: state.revision, ..Line::default() };
        line.rows.state = state;
        source.scan(group, &[], None, &mut |key, row| {
            line.rows.rows.insert(key.to_vec(), row);
            true
        })?;
        line.commits = CommitState::load(&line.rows, group)?;
        let keys = Vec::from_iter(line.client_keys().filter(|_| !line.is_receiving(group)));
        let rows = line.rows.of(keys);
        line.record(group, state.revision, rows);
        self.groups.insert(group, line);
        Ok(())
    }

    /// Returns the past of a group.
    pub fn of(&self, group: GroupId) -> Option<&Line> {
        self.groups.get(&group)
    }
}

impl Line {
    fn above(group: GroupId, from: u64) -> Line {
        let mut line = Line { floor: from, ..Line::default() };
        if from > 0 {
            keyspace::history::begin_above(&mut line.rows, group, from).expect("rows in memory can be read");
            line.rows.changed.clear();
        }
        line
    }

    /// Applies a command that is in no log.
    pub(crate) fn run(&mut self, group: GroupId, command: &Command) -> Outcome {
        let position = LogPosition { index: self.rows.state.applied_index + 1, term: 1 };
        match self.apply(group, position, &encode_command(command)) {
            Some(Effect::Done { outcome, .. }) => outcome,
            other => unreachable!("{command:?} has the effect {other:?}"),
        }
    }

    fn apply(&mut self, group: GroupId, position: LogPosition, data: &[u8]) -> Option<Effect> {
        self.rows.changed.clear();
        let (before, was_receiving) = (self.rows.state.revision, self.is_receiving(group));
        // Nodes stop at an entry that cannot be applied, and other checks report that.
        let effect = keyspace::apply_with(&mut self.rows, &mut self.commits, group, position, data).ok()?;
        let revision = self.rows.state.revision;
        self.revisions.push(revision);
        let mut changed = std::mem::take(&mut self.rows.changed);
        // The rows of a reshard's passes are no state until the shard opens.
        if self.is_receiving(group) {
            return effect;
        } else if was_receiving {
            (changed, self.opened_index) = (self.client_keys().collect(), position.index);
        }
        if revision > before {
            let last = (revision, self.rows.of(changed));
            for (revision, rows) in std::mem::take(&mut self.rows.ended).into_iter().chain([last]) {
                self.record(group, revision, rows);
            }
        }
        effect
    }

    /// Describes the first row that the next entry carries, and that these rows lack.
    fn wrong_carried_row(&self, group: GroupId, entry: &Entry) -> Option<String> {
        let decoded = program::is_program_entry(&entry.data).then(|| decode_entry(&entry.data))?.ok()?;
        let Command::Program(ProgramEntry { changes, replaced, .. }) = decoded.command else { return None };
        replaced.iter().find_map(|(position, carried)| {
            let at = || format!("group {group} entry {} carries {:?}", entry.index, carried.row);
            let Some(program::Change::Put { key, .. }) = changes.get(position) else {
                return Some(format!("{} for no put", at()));
            };
            let own = self.rows.rows.get(&key[..]).map(
                |&Row { create_revision, mod_revision, version, lease, ref value }| ShortRow {
                    create_revision,
                    mod_revision,
                    version,
                    lease,
                    value,
                },
            );
            (own != carried.row).then(|| format!("{}, and {key:?} has {own:?}", at()))
        })
    }

    fn is_receiving(&self, group: GroupId) -> bool {
        passes::is_receiving(&self.rows, group).expect("rows in memory can be read")
    }

    fn client_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.rows.rows.keys().filter(|key| !is_reserved_key(key)).cloned()
    }

    fn follow_compaction(&mut self, command: &Command) -> Option<Compaction> {
        let revision = self.revision();
        match *command {
            Command::Compact { revision: floor, shard } if floor <= revision && floor > self.floor => {
                self.floor = floor;
                shard.is_none().then_some(Compaction { floor, revision })
            }
            Command::CompactBefore { revision: kept, .. } if kept <= revision && kept > self.floor => {
                (self.floor, self.compacted_before) = (kept - 1, kept);
                None
            }
            _ => None,
        }
    }

    /// Adds the rows that a revision has left.
    fn record(&mut self, group: GroupId, revision: u64, rows: Written) {
        let changes = Vec::from_iter(rows.into_iter().map(|(key, row)| self.change_of(group, key, row)));
        self.changes.entry(revision).or_default().extend(changes);
    }

    /// Returns the change of a key that the last entry has given this row.
    fn change_of(&mut self, group: GroupId, key: Vec<u8>, row: Option<Row>) -> Change {
        let whole = |row: Row| {
            keyspace::with_whole_value(&self.rows, group, &key, row).expect("a head fits its journal")
        };
        let after = row.map(whole);
        let before = match &after {
            Some(row) => self.newest.insert(key.clone(), row.clone()),
            None => self.newest.remove(&key),
        };
        (key, before, after)
    }

    /// Returns all keys that clients have ever written.
    pub fn keys(&self) -> BTreeSet<&[u8]> {
        self.changes.values().flatten().map(|(key, ..)| &key[..]).collect()
    }

    /// Returns the newest rows.
    pub fn rows(&self) -> &dyn ReadRows {
        &self.rows
    }

    /// Returns the parts and decisions of transactions across shards.
    pub fn commits(&self) -> &CommitState {
        &self.commits
    }

    /// Returns the changes of one revision.
    pub fn changes_at(&self, revision: u64) -> &[Change] {
        self.changes.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// Returns the newest revision.
    pub fn revision(&self) -> u64 {
        self.rows.state.revision
    }

    /// Returns the revision after the entry with this index.
    pub fn revision_after(&self, index: u64) -> Option<u64> {
        self.revisions.get(index.checked_sub(self.first_index + 1)? as usize).copied()
    }

    /// Whether the keys after the entry with this index are known. Those in the middle of a reshard's passes are not.
    pub fn has_keys_after(&self, index: u64) -> bool {
        index >= self.opened_index
    }

    /// Returns the revision up to which history was compacted.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Returns the oldest revision that can be read.
    pub fn readable(&self) -> u64 {
        self.floor.max(self.compacted_before)
    }

    /// Returns the changes of a range in the revisions from `from` to `to`, both included.
    pub fn changes(&self, range: &KeyRange, from: u64, to: u64) -> Vec<(u64, Vec<&Change>)> {
        if from > to {
            return Vec::new();
        }
        let inside = |key: &Vec<u8>| *key >= range.start && range.end.as_ref().is_none_or(|end| key < end);
        let of = |changes: &'_ [Change]| changes.iter().filter(|(key, ..)| inside(key)).count();
        let revisions = self.changes.range(from..=to).filter(|(_, changes)| of(changes) > 0);
        revisions
            .map(|(revision, changes)| (*revision, changes.iter().filter(|(key, ..)| inside(key)).collect()))
            .collect()
    }

    /// Returns a key's row at a revision.
    pub fn at(&self, key: &[u8], revision: u64) -> Option<&Row> {
        let mut revisions = self.changes.range(..=revision).rev();
        let change = revisions.find_map(|(_, changes)| changes.iter().find(|(changed, ..)| changed == key));
        change.and_then(|(_, _, after)| after.as_ref())
    }

    /// Returns the number of events and versions in a history from which everything up to the floor has been
    /// removed.
    pub fn records(&self) -> (u64, u64) {
        let above = self.changes.range(self.floor + 1..).flat_map(|(_, changes)| changes);
        let seen = above.filter(|(_, before, after)| before.is_some() || after.is_some());
        seen.fold((0, 0), |(events, versions), (_, before, _)| {
            (events + 1, versions + u64::from(before.is_some()))
        })
    }
}

/// Changed keys with their stored rows.
type Written = Vec<(Vec<u8>, Option<Row>)>;

/// Rows in memory, with the changes of clients' keys by the present entry.
#[derive(Debug, Default)]
struct Rows {
    rows: BTreeMap<Vec<u8>, Row>,
    state: GroupState,
    changed: BTreeSet<Vec<u8>>,
    /// The entry's earlier revisions, if it takes several.
    ended: Vec<(u64, Written)>,
}

impl Rows {
    fn of(&self, keys: impl IntoIterator<Item = Vec<u8>>) -> Written {
        keys.into_iter().map(|key| (key.clone(), self.rows.get(&key).cloned())).collect()
    }

    fn note(&mut self, key: &[u8]) {
        if !is_reserved_key(key) {
            self.changed.insert(key.to_vec());
        }
    }
}

impl ReadRows for Rows {
    fn state(&self, _: GroupId) -> GroupState {
        self.state
    }

    fn meta(&self, _: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        Ok(self.rows.get(key).map(RowMeta::of))
    }

    fn get(&self, _: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(
        &self,
        _: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        for (key, row) in self.rows.range::<[u8], _>((Bound::Included(start), end)) {
            if !visit(key, row.clone()) {
                break;
            }
        }
        Ok(())
    }
}

impl WriteRows for Rows {
    fn put(&mut self, _: GroupId, key: &[u8], row: Row) {
        self.note(key);
        self.rows.insert(key.to_vec(), row);
    }

    fn delete(&mut self, _: GroupId, key: &[u8]) {
        self.note(key);
        self.rows.remove(key);
    }

    /// The rows have the checksums of all batches.
    fn change_segments(&mut self, _: GroupId, _: storage::segments::SegmentChange) {}

    fn begin_revision(&mut self, revision: u64) {
        let changed = std::mem::take(&mut self.changed);
        let rows = self.of(changed);
        self.ended.push((revision - 1, rows));
    }

    fn set_state(&mut self, _: GroupId, state: GroupState) {
        self.state = state;
    }
}
