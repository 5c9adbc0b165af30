//! The group's own records: rows with reserved keys. Their kinds are in [`types::rows::RaftRow`].

use storage::{GroupState, Row, RowMeta, StoreError, WriteRows};
use types::GroupId;

use crate::apply::{add, subtract};

/// Writes a record. It gets the revision of the entry that writes it.
pub(crate) fn put(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    key: &[u8],
    value: Vec<u8>,
) -> Result<(), StoreError> {
    let old = rows.meta(group, key)?;
    replace(rows, group, state, key, old, Some(value));
    Ok(())
}

/// Writes or removes a record whose current row is known to be `old`.
pub(crate) fn replace(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    key: &[u8],
    old: Option<RowMeta>,
    value: Option<Vec<u8>>,
) {
    subtract(state, key, old);
    let Some(value) = value else { return rows.delete(group, key) };
    let row = Row {
        create_revision: old.map_or(state.revision, |old| old.create_revision),
        mod_revision: state.revision,
        version: old.map_or(1, |old| old.version + 1),
        lease: None,
        value,
    };
    add(state, key, RowMeta::of(&row));
    rows.put(group, key, row);
}

/// Removes a record, and returns whether it existed.
pub(crate) fn delete(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    key: &[u8],
) -> Result<bool, StoreError> {
    let old = rows.meta(group, key)?;
    replace(rows, group, state, key, old, None);
    Ok(old.is_some())
}
