//! Planted bugs: opening a log that is damaged in its middle changes files on the disk, instead of leaving them
//! unchanged.

use super::{error::OpenError, layout, recovery};
use crate::{Files, Identity};

/// Behaviour of a log with a planted bug where it is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageBehaviour {
    /// It treats the damage as a torn write, as if the rest had never been synced, and continues.
    CutsOff,
    /// It reports the damage, but leaves a file on the disk.
    LeavesNote,
}

/// Names of the files that the log then uses.
pub(super) fn open(
    bug: Option<DamageBehaviour>,
    files: &dyn Files,
    names: Vec<String>,
    identity: &Identity,
) -> Result<Vec<String>, OpenError> {
    match bug {
        None => Ok(names),
        Some(DamageBehaviour::CutsOff) => cut(files, names, identity),
        Some(DamageBehaviour::LeavesNote) => {
            if let Err(OpenError::Corrupt { .. }) = recovery::read_log(files, &names, identity) {
                files.create("damaged")?;
            }
            Ok(names)
        }
    }
}

/// Cuts off the damage and everything after it until the rest is valid. Returns the names of the remaining files.
fn cut(files: &dyn Files, mut names: Vec<String>, identity: &Identity) -> Result<Vec<String>, OpenError> {
    while let Err(OpenError::Corrupt { file, offset, .. }) = recovery::read_log(files, &names, identity) {
        let in_frames = offset > layout::SEGMENT_HEADER_BYTES;
        let goes = |name: &str| *name > *file || (!in_frames && *name == *file);
        let segments = |name: &mut String| layout::segment_sequence(name).is_some() && goes(name);
        for name in names.extract_if(.., segments) {
            files.remove(&name)?;
        }
        if in_frames {
            let opened = files.open(&file)?;
            opened.write_at(offset, &vec![0; (opened.len()? - offset) as usize])?;
            opened.sync()?;
        }
    }
    Ok(names)
}
