//! The comparison of a watch's event with the rows before and after a change.

use keyspace::history::KeyEvent;
use storage::Row;

/// Whether an event describes this change of a key.
pub(super) fn is_change(
    event: &KeyEvent,
    key: &[u8],
    before: Option<&Row>,
    after: Option<&Row>,
    prev: bool,
) -> bool {
    let same = |version: &Option<keyspace::history::Version>, row: Option<&Row>| match (version, row) {
        (None, None) => true,
        (Some(version), Some(row)) => {
            (version.create_revision, version.mod_revision, version.version)
                == (row.create_revision, row.mod_revision, row.version)
                && version.value == row.value
        }
        _ => false,
    };
    event.key == key
        && same(&event.put, after)
        && event.prev_revision == before.map_or(0, |row| row.mod_revision)
        && same(&event.prev, before.filter(|_| prev))
}
