//! Spare segments, created ahead of need. They reveal a full disk before an append fails, and let a durable write
//! overwrite blocks that the file system has already allocated and written, which syncs faster.

use crate::{DiskError, Files};

/// Most spares that are kept. A new segment takes one, and freed segments replace it.
pub const SPARES_MAX: usize = 2;
/// Most spares that are kept if they are costly and the disk has room. A busy stream frees several segments with each
/// checkpoint and soon needs them again.
const BUSY_SPARES_MAX: usize = 6;
/// Length from which a spare is costly to fill.
const COSTLY_BYTES: u64 = 16 * 1024 * 1024;
/// Free space, in segments, from which the disk has room for further spares.
const ROOMY_SEGMENTS: u64 = 64;

/// Length of one write of zeros.
const FILL_BYTES: u64 = 256 * 1024;

/// The existing spare files. All have the length of a segment; their contents are irrelevant.
#[derive(Debug)]
pub(super) struct Spares {
    segment_bytes: u64,
    ready: Vec<String>,
    /// Number and length of a spare that is partly filled.
    unfinished: Option<(u64, u64)>,
    next_number: u64,
}

/// Number of a spare from its file name, and whether the spare was completed.
fn spare_number(name: &str) -> Option<(u64, bool)> {
    let numbered = name.strip_prefix("wal-spare-")?;
    let (digits, complete) = match numbered.strip_suffix(".ready") {
        Some(digits) => (digits, true),
        None => (numbered.strip_suffix(".tmp")?, false),
    };
    Some((digits.parse().ok()?, complete))
}

impl Spares {
    /// Takes over completed spares of the right length that an earlier process left among `names`. Other spares are
    /// removed.
    pub fn open(files: &dyn Files, names: &[String], segment_bytes: u64) -> Result<Spares, DiskError> {
        let mut spares = Spares { segment_bytes, ready: Vec::new(), unfinished: None, next_number: 1 };
        for name in names {
            let Some((number, complete)) = spare_number(name) else { continue };
            spares.next_number = spares.next_number.max(number.saturating_add(1));
            if !complete {
                types::mark!("unfinished_spare_removed");
            }
            if complete && spares.ready.len() < SPARES_MAX && files.open(name)?.len()? == segment_bytes {
                spares.ready.push(name.clone());
            } else {
                files.remove(name)?;
            }
        }
        Ok(spares)
    }

    /// Number of spares.
    pub fn count(&self) -> usize {
        self.ready.len()
    }

    /// Takes a spare, and returns its name.
    pub fn take(&mut self) -> Option<String> {
        self.ready.pop()
    }

    /// Creates a spare if there is none: fills a file with zeros, syncs it, and renames it. Returns whether there
    /// is one; if not, the disk is full.
    pub fn ensure_one(&mut self, files: &dyn Files) -> Result<bool, DiskError> {
        if !self.ready.is_empty() {
            return Ok(true);
        }
        if files.free_bytes()? < self.segment_bytes - self.filled_bytes() {
            types::mark!("no_room_for_spare");
            return Ok(false);
        }
        self.fill(files, self.segment_bytes)?;
        Ok(!self.ready.is_empty())
    }

    /// Fills about `bytes` of the spare that will replace the last one.
    pub fn fill_ahead(&mut self, files: &dyn Files, bytes: u64) -> Result<(), DiskError> {
        let bytes = (bytes - bytes % FILL_BYTES).min(self.segment_bytes);
        if self.ready.len() == 1 && self.filled_bytes() < bytes && self.may_keep_more(files)? {
            self.fill(files, bytes)?;
        }
        Ok(())
    }

    /// Total length of the files.
    pub fn disk_bytes(&self) -> u64 {
        self.ready.len() as u64 * self.segment_bytes + self.filled_bytes()
    }

    fn filled_bytes(&self) -> u64 {
        self.unfinished.map_or(0, |(_, filled)| filled)
    }

    fn may_keep_more(&self, files: &dyn Files) -> Result<bool, DiskError> {
        Ok(self.segment_bytes >= COSTLY_BYTES && files.free_bytes()? / self.segment_bytes >= ROOMY_SEGMENTS)
    }

    /// Turns the obsolete segment file `name`, of `file_bytes`, into a spare if one is needed and the length is
    /// right; otherwise removes it.
    pub fn recycle(&mut self, files: &dyn Files, name: &str, file_bytes: u64) -> Result<(), DiskError> {
        let spares_max = if self.may_keep_more(files)? { BUSY_SPARES_MAX } else { SPARES_MAX };
        if self.ready.len() < spares_max && file_bytes == self.segment_bytes {
            let number = self.next_number();
            self.add(files, name, number)
        } else {
            files.remove(name)
        }
    }

    /// Extends the unfinished spare to `bytes`, and completes it at the length of a segment. A full disk removes it.
    fn fill(&mut self, files: &dyn Files, bytes: u64) -> Result<(), DiskError> {
        let (number, filled) = self.unfinished.take().unwrap_or_else(|| (self.next_number(), 0));
        let (name, is_complete) = (format!("wal-spare-{number}.tmp"), bytes == self.segment_bytes);
        let written = if filled == 0 { files.create(&name) } else { files.open(&name) }.and_then(|file| {
            let zeros = vec![0; FILL_BYTES.min(bytes) as usize];
            for at in (filled..bytes).step_by(zeros.len()) {
                file.write_bulk_at(at, &[&zeros[..FILL_BYTES.min(bytes - at) as usize]])?;
            }
            if is_complete { file.sync() } else { Ok(()) }
        });
        match written {
            Ok(()) if is_complete => return self.add(files, &name, number),
            Ok(()) => self.unfinished = Some((number, bytes)),
            Err(DiskError::NoSpace) => match files.remove(&name) {
                Ok(()) | Err(DiskError::NotFound(_)) => {}
                Err(error) => return Err(error),
            },
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn add(&mut self, files: &dyn Files, name: &str, number: u64) -> Result<(), DiskError> {
        let ready = format!("wal-spare-{number}.ready");
        files.rename(name, &ready)?;
        self.ready.push(ready);
        Ok(())
    }

    fn next_number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number = number.wrapping_add(1);
        number
    }
}
