//! Positions of the scrub in the runs.
//!
//! redb gives a page a new checksum whenever it copies the page, without verifying it. All that the store keeps in redb is
//! therefore also verified by the store's own checksums, which damage cannot outlast.

use types::GroupId;

/// The files of a group that are not verified yet. Their numbers descend, so that a pass ends although files are added.
/// A merge verifies the rows that it moves to a new file meanwhile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunPosition {
    pub group: GroupId,
    /// Whether the files inside redb are meant, or the others.
    pub is_embedded: bool,
    pub file: u64,
    pub chapter: u64,
    /// The number at which the scan ends.
    pub lowest: u64,
}

impl RunPosition {
    pub(super) fn first(group: GroupId, is_embedded: bool) -> RunPosition {
        RunPosition { group, is_embedded, file: u64::MAX, chapter: 0, lowest: 0 }
    }
}
