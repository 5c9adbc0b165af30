//! Traits by which a state machine reads and changes the rows of one group.

use types::{GroupId, LeaseId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    StoreError,
    history::{self, EventId},
    segments::SegmentChange,
};

/// One key's newest value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Revision at which the key was created. It was not deleted since.
    pub create_revision: u64,
    /// Revision of the last change.
    pub mod_revision: u64,
    /// Number of changes since the creation, from 1.
    pub version: u64,
    /// The lease that the key is bound to. Among internal records, only those of the history use the field.
    pub lease: Option<LeaseId>,
    /// The value.
    pub value: Vec<u8>,
}

/// Longest value of a row with a reserved key, in bytes. It is stored in the row itself, so that several records
/// can share one revision. Records of the history have a new revision, so their values may be as long as any other
/// ([`types::limits::is_history_key`]). So may those of streams ([`crate::segments::is_stream_key`]), and
/// pages ([`types::limits::is_page_key`]) with their journals, and those of transactions across shards.
pub const RECORD_BYTES_MAX: usize = 64;

/// A row without its value, which is sufficient to check a write's condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowMeta {
    /// See [`Row::create_revision`].
    pub create_revision: u64,
    /// See [`Row::mod_revision`].
    pub mod_revision: u64,
    /// See [`Row::version`].
    pub version: u64,
    /// See [`Row::lease`].
    pub lease: Option<LeaseId>,
    /// Length of the value in bytes.
    pub value_bytes: u64,
    /// `xxh3_64` of the value.
    pub value_hash: u64,
}

impl RowMeta {
    /// The metadata of `row`, with length and hash instead of the value.
    pub fn of(row: &Row) -> RowMeta {
        RowMeta {
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            lease: row.lease,
            value_bytes: row.value.len() as u64,
            value_hash: xxh3_64(&row.value),
        }
    }

    /// The row with this metadata and value.
    pub fn with_value(&self, value: Vec<u8>) -> Row {
        Row {
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
            value,
        }
    }
}

/// A [`Row`] whose short value is borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortRow<'a> {
    /// See [`Row::create_revision`].
    pub create_revision: u64,
    /// See [`Row::mod_revision`].
    pub mod_revision: u64,
    /// See [`Row::version`].
    pub version: u64,
    /// See [`Row::lease`].
    pub lease: Option<LeaseId>,
    /// The value.
    pub value: &'a [u8],
}

/// A key's row as another replica has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CarriedRow<'a> {
    /// That replica's [`GroupState::state_hash`] at the time.
    pub state_hash: u128,
    /// `None` if the key did not exist.
    pub row: Option<ShortRow<'a>>,
}

/// Returns the share of one live row in [`GroupState::state_hash`]: `xxh3_128` of a canonical encoding of the row.
/// `core/node/src/raft/README.md` fixes the encoding; replicas of different versions would disagree if it changed.
pub fn row_hash(key: &[u8], meta: &RowMeta) -> u128 {
    /// Longest encoding that is built on the stack, in bytes.
    const SHORT_BYTES: usize = 128;
    let (mut short, mut long) = ([0; SHORT_BYTES], Vec::new());
    let length = 56 + key.len();
    let bytes = short.get_mut(..length).unwrap_or_else(|| {
        long.resize(length, 0);
        &mut long
    });
    let (head, fields) = bytes.split_at_mut(8 + key.len());
    head[..8].copy_from_slice(&(key.len() as u64).to_le_bytes());
    head[8..].copy_from_slice(key);
    let lease = lease_number(meta.lease);
    let RowMeta { create_revision, mod_revision, version, value_bytes, value_hash, .. } = *meta;
    let numbers = [create_revision, mod_revision, version, lease, value_bytes, value_hash];
    fields.copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    xxh3_128(bytes)
}

/// The number that stands for a row's lease in stored data: 0 for no lease, since no lease has that number.
pub(crate) fn lease_number(lease: Option<LeaseId>) -> u64 {
    lease.map_or(0, |lease| lease.0)
}

/// The reverse of [`lease_number`].
pub(crate) fn lease_of_number(number: u64) -> Option<LeaseId> {
    (number > 0).then_some(LeaseId(number))
}

/// State of a group besides its rows, stored atomically with them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Term of the last applied entry.
    pub applied_term: u64,
    /// Revision of the last change; 0 before the first.
    pub revision: u64,
    /// Wrapping sum of the hashes of all live rows (see `core/node/src/raft/README.md`), those with a
    /// reserved key included.
    pub state_hash: u128,
    /// Number of live keys, without reserved ones.
    pub keys: u64,
    /// Bytes of live keys and values, without those of reserved keys, plus the values of pages.
    pub bytes: u64,
}

/// Read access to one group's newest rows.
pub trait ReadRows {
    /// The group's current state.
    fn state(&self, group: GroupId) -> GroupState;
    /// A key's row without its value.
    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError>;
    /// A key's row.
    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError>;
    /// Like [`ReadRows::meta`], for a caller that knows the row's `mod_revision`. That saves a search in the history.
    fn meta_written(
        &self,
        group: GroupId,
        key: &[u8],
        _mod_revision: u64,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.meta(group, key)
    }
    /// Like [`ReadRows::meta`], for a caller that has the row from another replica. That can save the searches of this
    /// read and of the next ones, and never changes a result.
    fn meta_carried(
        &self,
        group: GroupId,
        key: &[u8],
        _row: CarriedRow<'_>,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.meta(group, key)
    }
    /// Like [`ReadRows::get`], for a caller that knows the row's `mod_revision`. That saves a search in the history.
    fn get_written(&self, group: GroupId, key: &[u8], _mod_revision: u64) -> Result<Option<Row>, StoreError> {
        self.get(group, key)
    }
    /// Visits rows with `start <= key`, and `key < end` if there is an end, in key order, until `visit` returns
    /// false.
    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError>;
    /// Like [`ReadRows::scan`], but without the values, which an implementation need not read.
    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.scan(group, start, end, &mut |key, row| visit(key, RowMeta::of(&row)))
    }
    /// Like [`ReadRows::scan_meta`], from the highest key down. The default reads the whole range first, so rows that
    /// serve clients' lists must replace it.
    fn scan_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        if start < end {
            self.scan_meta(group, start, Some(end), &mut |key, meta| {
                rows.push((key.to_vec(), meta));
                true
            })?;
        }
        while rows.pop().is_some_and(|(key, meta)| visit(&key, meta)) {}
        Ok(())
    }
}

/// Write access to one group's rows while an entry is applied.
pub trait WriteRows: ReadRows {
    /// Writes a row, whose `mod_revision` is above the revision of the group's state. The row of a reserved key,
    /// unless it belongs to the history, may have that revision itself, and has a value of at most
    /// [`RECORD_BYTES_MAX`] bytes.
    fn put(&mut self, group: GroupId, key: &[u8], row: Row);
    /// Writes a client's row from a backup. Its revisions may be older than the group's state. The same entry gives
    /// the state a new revision.
    fn restore(&mut self, group: GroupId, key: &[u8], row: Row) {
        self.put(group, key, row);
    }
    /// Removes a row, if it exists. The history has [`WriteRows::remove_events`] instead.
    fn delete(&mut self, group: GroupId, key: &[u8]);
    /// Removes all events before `end`, with the versions that they replaced. No event is before `start`. Returns the
    /// wrapping sum of the removed rows' hashes.
    ///
    /// # Errors
    /// If the rows cannot be read, or a version is missing.
    fn remove_events(&mut self, group: GroupId, start: EventId, end: EventId) -> Result<u128, StoreError> {
        history::delete_events(self, group, (start, end))
    }
    /// Moves a row, if it exists, to a key of the history and gives it this `mod_revision`. An implementation need not
    /// read or write the value, so that deleting a long value takes no space.
    ///
    /// # Errors
    /// If the row cannot be read.
    fn move_row(
        &mut self,
        group: GroupId,
        from: &[u8],
        to: &[u8],
        mod_revision: u64,
    ) -> Result<(), StoreError> {
        if let Some(row) = self.get(group, from)? {
            self.put(group, to, Row { mod_revision, ..row });
            self.delete(group, from);
        }
        Ok(())
    }
    /// Changes the group's segments.
    fn change_segments(&mut self, group: GroupId, change: SegmentChange);
    /// Announces the revision of the following changes. Only an entry that takes several revisions calls it.
    fn begin_revision(&mut self, _revision: u64) {}
    /// Ends the entry with the group's new state.
    fn set_state(&mut self, group: GroupId, state: GroupState);
}
