//! Records the changes of an entry. The recorder sits between the entry and the rows, so that no command can bypass
//! it.

use std::collections::BTreeMap;

use storage::history::{EventId, event_key, version_key};
use storage::{
    CarriedRow, GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows, rows::row_hash,
    segments::SegmentChange,
};
use types::{GroupId, limits::is_reserved_key};

use super::traces::RecordTrace;
use crate::rows::redis::{self, KeyRecord};

/// Rows that record the history of clients' keys. The changes of an entry have one revision, unless it
/// [begins](WriteRows::begin_revision) further ones.
pub(crate) struct Recorder<'a> {
    rows: &'a mut dyn WriteRows,
    group: GroupId,
    revision: u64,
    changes: BTreeMap<Vec<u8>, Change>,
    /// The changed keys that had pages or a deadline, with these records.
    replaced: Vec<(Vec<u8>, KeyRecord)>,
    /// Sum of the hashes of the written versions and events, for the state hash.
    hash: u128,
    /// The first failure to read a replaced row, since a put cannot return it.
    failed: Option<StoreError>,
}

/// Change of one key in one revision.
#[derive(Clone, Copy)]
struct Change {
    /// Modification revision of the previous version; 0 if there was none.
    before: u64,
    /// The previous version's record.
    record: KeyRecord,
    /// Creation revision and version number of the new row.
    after: Option<(u64, u64)>,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(rows: &'a mut dyn WriteRows, group: GroupId, revision: u64) -> Recorder<'a> {
        Recorder {
            rows,
            group,
            revision,
            changes: BTreeMap::new(),
            replaced: Vec::new(),
            hash: 0,
            failed: None,
        }
    }

    /// Writes the events, and adds all records to the state hash. It must be called once, after the last change.
    /// Returns the changed keys that had pages or a deadline, with their records from before the entry.
    ///
    /// # Errors
    /// If a replaced row could not be read.
    ///
    /// # Panics
    ///
    /// If the entry took a revision that it has not begun, or changed keys without taking one.
    pub(crate) fn finish(mut self, state: &mut GroupState) -> Result<Vec<(Vec<u8>, KeyRecord)>, StoreError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let (group, revision) = (self.group, self.revision);
        assert!(state.revision <= revision, "group {group}: an entry begins each of its revisions");
        assert!(
            self.changes.is_empty() || state.revision == revision,
            "group {group}: a change has a new revision"
        );
        self.write_events();
        state.state_hash = state.state_hash.wrapping_add(self.hash);
        Ok(self.replaced)
    }

    /// Ends the current revision.
    fn write_events(&mut self) {
        // A key that neither existed before the revision nor exists after it has no event.
        let changes = std::mem::take(&mut self.changes).into_iter();
        let seen = changes.filter(|(_, change)| change.before != 0 || change.after.is_some());
        for (number, (key, Change { before, record, after })) in (0..).zip(seen) {
            let (create_revision, version) = after.unwrap_or((0, 0));
            let value = [&before.to_le_bytes()[..], &key].concat();
            let lease = RecordTrace::of(record).to_field();
            let row = Row { create_revision, mod_revision: self.revision, version, lease, value };
            if record != KeyRecord::default() {
                self.replaced.push((key, record));
            }
            let key = event_key(self.revision, number);
            self.hash = self.hash.wrapping_add(row_hash(&key, &RowMeta::of(&row)));
            self.rows.put(self.group, &key, row);
        }
    }

    /// Records the coming change of a client's key. Before its first change, the current version is copied to the
    /// history.
    fn record_change(&mut self, key: &[u8], after: Option<(u64, u64)>) {
        if let Some(change) = self.changes.get_mut(key) {
            change.after = after;
            return;
        }
        let moved = self.move_to_history(key);
        let (before, record) = moved.unwrap_or_else(|error| {
            self.failed.get_or_insert(error);
            (0, KeyRecord::default())
        });
        self.changes.insert(key.to_vec(), Change { before, record, after });
    }

    /// Returns the modification revision of the version that was moved, or 0 if there was none, and its record.
    fn move_to_history(&mut self, key: &[u8]) -> Result<(u64, KeyRecord), StoreError> {
        let Some(old) = self.rows.meta(self.group, key)? else { return Ok((0, KeyRecord::default())) };
        let before = old.mod_revision;
        let to = version_key(key, before);
        self.rows.move_row(self.group, key, &to, self.revision)?;
        let moved = RowMeta { mod_revision: self.revision, ..old };
        self.hash = self.hash.wrapping_add(row_hash(&to, &moved));
        Ok((before, redis::record(self.rows, self.group, key)?))
    }
}

impl ReadRows for Recorder<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        self.rows.state(group)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.rows.meta(group, key)
    }

    fn meta_carried(
        &self,
        group: GroupId,
        key: &[u8],
        row: CarriedRow<'_>,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.rows.meta_carried(group, key, row)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.rows.get(group, key)
    }

    fn get_written(&self, group: GroupId, key: &[u8], mod_revision: u64) -> Result<Option<Row>, StoreError> {
        self.rows.get_written(group, key, mod_revision)
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.rows.scan(group, start, end, visit)
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.rows.scan_meta(group, start, end, visit)
    }
}

impl WriteRows for Recorder<'_> {
    fn put(&mut self, group: GroupId, key: &[u8], row: Row) {
        assert_eq!(group, self.group, "an entry changes one group");
        if !is_reserved_key(key) {
            assert_eq!(row.mod_revision, self.revision, "group {group}: a change has the current revision");
            self.record_change(key, Some((row.create_revision, row.version)));
        }
        self.rows.put(group, key, row);
    }

    fn delete(&mut self, group: GroupId, key: &[u8]) {
        assert_eq!(group, self.group, "an entry changes one group");
        if !is_reserved_key(key) {
            self.record_change(key, None);
        }
        self.rows.delete(group, key);
    }

    fn remove_events(&mut self, group: GroupId, start: EventId, end: EventId) -> Result<u128, StoreError> {
        self.rows.remove_events(group, start, end)
    }

    fn change_segments(&mut self, group: GroupId, change: SegmentChange) {
        self.rows.change_segments(group, change);
    }

    fn begin_revision(&mut self, revision: u64) {
        if revision != self.revision {
            assert_eq!(revision, self.revision + 1, "group {}: revisions follow each other", self.group);
            self.write_events();
            self.revision = revision;
            self.rows.begin_revision(revision);
        }
    }

    fn set_state(&mut self, group: GroupId, state: GroupState) {
        self.rows.set_state(group, state);
    }
}
