//! Format of the small text files in the data directory: a title, a version, lines, and a checksum.
//!
//! A file is replaced as a whole: after a crash it has either its old or its new content.

use crate::{DiskError, Files};

/// Longest valid file.
const BYTES_MAX: u64 = 64 * 1024;

/// Reasons why such a file cannot be used. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is damaged, or has another format.
    #[error("{file} is corrupt: {reason}; nothing was changed; {}", crate::identity::REPLACE_THE_DISK)]
    Corrupt {
        /// The file's name.
        file: &'static str,
        /// The reason.
        reason: String,
    },
    /// The file was written by a later release.
    #[error(
        "{file} has format version {found}, and this build reads version {VERSION}; start the release that wrote it, or a later one"
    )]
    UnsupportedVersion {
        /// The file's name.
        file: &'static str,
        /// The file's format version.
        found: u32,
    },
}

/// Version of the layout of these files.
const VERSION: u32 = 1;

/// Error for a line with unexpected content.
pub(crate) fn corrupt(file: &'static str, reason: impl Into<String>) -> RecordError {
    RecordError::Corrupt { file, reason: reason.into() }
}

/// Replaces the file durably.
pub(crate) fn save(files: &dyn Files, name: &'static str, lines: &[String]) -> Result<(), DiskError> {
    let mut text = format!("quorate {}\nversion {VERSION}\n", name.to_lowercase());
    for line in lines {
        text.push_str(line);
        text.push('\n');
    }
    let text = format!("{text}checksum {:08x}\n", crc32fast::hash(text.as_bytes()));
    let temporary = format!("{name}.tmp");
    let file = files.create(&temporary)?;
    file.write_at(0, text.as_bytes())?;
    file.sync()?;
    files.rename(&temporary, name)
}

/// The file's lines; `None` if there is no such file.
pub(crate) fn load(files: &dyn Files, name: &'static str) -> Result<Option<Vec<String>>, RecordError> {
    let file = match files.open(name) {
        Ok(file) => file,
        Err(DiskError::NotFound(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let len = file.len()?;
    if len > BYTES_MAX {
        return Err(corrupt(name, format!("it has {len} bytes")));
    }
    let mut bytes = vec![0; len as usize];
    file.read_at(0, &mut bytes)?;
    let text = String::from_utf8(bytes).map_err(|_| corrupt(name, "it is not text"))?;
    let mut head = text.lines();
    if head.next() != Some(&format!("quorate {}", name.to_lowercase())) {
        return Err(corrupt(name, "it does not begin with its title"));
    }
    let version = head.next().and_then(|line| line.strip_prefix("version ")?.parse().ok());
    let found = version.ok_or_else(|| corrupt(name, "it has no version"))?;
    if found != VERSION {
        return Err(RecordError::UnsupportedVersion { file: name, found });
    }
    let (lines, checksum) =
        text.rsplit_once("checksum ").ok_or_else(|| corrupt(name, "it has no checksum"))?;
    if checksum != format!("{:08x}\n", crc32fast::hash(lines.as_bytes())) {
        return Err(corrupt(name, "it does not match its checksum"));
    }
    Ok(Some(lines.lines().skip(2).map(str::to_owned).collect()))
}
