//! Planted bugs: opening a log that is damaged in its middle changes files on the disk, instead of leaving them
//! unchanged.

use types::Planted;

use super::{error::OpenError, layout, recovery};
use crate::{Files, Identity};

/// Names of the files that the log then uses.
pub(super) fn open(
    bug: Option<Planted>,
    files: &dyn Files,
    names: Vec<String>,
    identity: &Identity,
) -> Result<Vec<String>, OpenError> {
    match bug {
        Some(Planted::DamageTruncated) => cut(files, names, identity),
        Some(Planted::RefusalLeavesNote) => {
            if let Err(OpenError::Corrupt { .. }) = recovery::read_log(files, &names, identity) {
                files.create("damaged")?;
            }
            Ok(names)
        }
        _ => Ok(names),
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
