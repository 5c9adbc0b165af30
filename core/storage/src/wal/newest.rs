//! The empty file whose name records the newest segment. Without it, a log that has lost its newest segments would look
//! complete.

use super::{error::OpenError, layout};
use crate::{DiskError, Files};

const PREFIX: &str = "wal-newest-";

fn name(sequence: u64) -> String {
    format!("{PREFIX}{sequence}")
}

/// The highest sequence number that a file among `names` records. Release 0.7.0 and earlier record none.
pub(super) fn recorded(names: &[String]) -> Option<u64> {
    let sequence_in = |found: &String| {
        found.strip_prefix(PREFIX)?.parse().ok().filter(|sequence| name(*sequence) == *found)
    };
    names.iter().filter_map(sequence_in).max()
}

/// Refuses a log whose newest segment, `found`, is older than the recorded one. It can be newer, after a crash or after
/// a release that records none.
pub(super) fn check(names: &[String], found: Option<u64>) -> Result<(), OpenError> {
    match recorded(names) {
        Some(sequence) if Some(sequence) > found => Err(OpenError::Corrupt {
            file: layout::segment_name(sequence),
            offset: 0,
            reason: format!("the file is missing, although {} records it", name(sequence)),
        }),
        _ => Ok(()),
    }
}

/// Records durably that segment `sequence` exists. No append to that segment may be acknowledged before.
pub(super) fn record(files: &dyn Files, recorded: Option<u64>, sequence: u64) -> Result<(), DiskError> {
    if recorded == Some(sequence) {
        return Ok(());
    }
    match recorded.map(|recorded| files.rename(&name(recorded), &name(sequence))) {
        None | Some(Err(DiskError::NotFound(_))) => files.create(&name(sequence)).map(drop),
        Some(renamed) => renamed,
    }
}
