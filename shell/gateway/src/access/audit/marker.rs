//! The empty file that exists while this node may have records only in memory. A start that finds it reports a gap.

use std::{
    fs, io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use host::disk::AUDIT_MARKER_FILE as FILE;

/// The file in a data directory.
#[derive(Clone, Debug)]
pub(super) struct Marker {
    directory: PathBuf,
}

impl Marker {
    pub fn new(data_dir: &Path) -> Marker {
        Marker { directory: data_dir.to_owned() }
    }

    pub fn exists(&self) -> bool {
        self.directory.join(FILE).exists()
    }

    /// Creates the file durably.
    pub fn create(&self) -> io::Result<()> {
        fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.directory.join(FILE))?;
        fs::File::open(&self.directory)?.sync_all()
    }

    /// Removes the file. A removal that a power failure undoes only causes a needless gap.
    pub fn remove(&self) -> io::Result<()> {
        match fs::remove_file(self.directory.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
