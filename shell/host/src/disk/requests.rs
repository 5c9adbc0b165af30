//! Files through which a command talks to the node that runs on a data directory. Access to the directory is the
//! command's only credential.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::Path,
};

use rustix::process::geteuid;
use storage::STATE_FILE;

use super::private::FILE_MODE;

/// Permissions that let other users write to a file.
const WRITE_NOT_OWNER: u32 = 0o022;
/// Longest request, in bytes.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;

/// Replaces a private file atomically and durably. The file gets the owner of the node's state, also if root writes it.
///
/// # Errors
/// If the path is no data directory, or the disk fails.
pub fn write_for_node(data_dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let owner = fs::metadata(data_dir.join(STATE_FILE))?.uid();
    let temporary = data_dir.join(format!("{name}.tmp"));
    let _ = fs::remove_file(&temporary);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&temporary)?;
    if geteuid().is_root() {
        fchown(&file, Some(owner), None)?;
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, data_dir.join(name))?;
    File::open(data_dir)?.sync_all()
}

/// Removes a file durably, if it exists.
///
/// # Errors
/// If the disk fails.
pub fn remove_if_present(data_dir: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(data_dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data_dir)?.sync_all()),
    }
}

/// Removes a request, and returns its content.
///
/// # Errors
/// If another user can have written the file, or the disk fails.
pub fn take_request(data_dir: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    let path = data_dir.join(name);
    let entry = match fs::symlink_metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entry => entry?,
    };
    let file = entry.is_file().then(|| File::open(&path)).transpose();
    fs::remove_file(&path)?;
    let mut file = file?.ok_or_else(|| io::Error::other("it is not a regular file"))?;
    let (opened, mut content) = (file.metadata()?, Vec::new());
    let is_own =
        geteuid().as_raw() == opened.uid() || fs::metadata(data_dir.join(STATE_FILE))?.uid() == opened.uid();
    if !is_own || opened.mode() & WRITE_NOT_OWNER != 0 || opened.ino() != entry.ino() {
        return Err(io::Error::other("another user may have written it"));
    }
    if opened.len() > REQUEST_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {REQUEST_BYTES_MAX} bytes")));
    }
    file.read_to_end(&mut content)?;
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_request_counts_once_and_only_from_a_private_file() {
        let directory = tempfile::tempdir().unwrap();
        let (path, request) = (directory.path(), directory.path().join("request"));
        assert!(write_for_node(path, "request", &[7; 32]).is_err(), "this is no data directory");
        fs::write(path.join(STATE_FILE), [7; 32]).unwrap();
        write_for_node(path, "request", &[7; 32]).unwrap();
        assert_eq!(take_request(path, "request").unwrap(), Some(vec![7; 32]));
        assert_eq!(take_request(path, "request").unwrap(), None);
        write_for_node(path, "request", &[7; 32]).unwrap();
        fs::set_permissions(&request, fs::Permissions::from_mode(0o666)).unwrap();
        assert!(take_request(path, "request").is_err());
        symlink(path.join(STATE_FILE), &request).unwrap();
        assert!(take_request(path, "request").is_err());
        write_for_node(path, "request", &[7; 70_000]).unwrap();
        assert!(take_request(path, "request").is_err() && !request.exists());
    }
}
