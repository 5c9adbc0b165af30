//! Keeps the data directory private to the node's user.
//!
//! The node creates its files private. The directory may come from an operator, and files may come from a copy or
//! from release 0.2.0, so each start also corrects their modes. The modes of other programs' files never change.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

use storage::{
    STATE_FILE, identity::IDENTITY_FILE, own_disk, peer_records::PEERS_FILE, reserve::RESERVE_FILE,
    scrub::SCRUB_FILE,
};

use super::{
    ACCESS_PROOF_FILE, AUDIT_MARKER_FILE, EVENTS_FILE, JOIN_TOKEN_FILE, PEER_AUTHORITY_FILE,
    PEER_CERTIFICATE_FILE, PEER_KEY_FILE, RECOVER_ANSWER_FILE, RECOVER_REQUEST_FILE, RECOVERY_FILE,
    ROOT_ANSWER_FILE, ROOT_REQUEST_FILE, lock::LOCK_FILE,
};

/// Mode of a new file.
pub(super) const FILE_MODE: u32 = 0o600;
/// Mode of a new directory.
pub(super) const DIRECTORY_MODE: u32 = 0o700;
/// Permissions of the group and of other users.
const NOT_OWNER: u32 = 0o077;
/// Permissions that let the group or other users replace a directory's files, unless the directory is sticky.
const WRITE_NOT_OWNER: u32 = 0o022;
/// The mark of a directory that is meant to be shared, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Fixed names of the node's files. Each may also have the suffix `.tmp`.
const NAMES: [&str; 20] = [
    LOCK_FILE,
    IDENTITY_FILE,
    own_disk::DISK_FILE,
    own_disk::STARTS_FILE,
    PEERS_FILE,
    RESERVE_FILE,
    SCRUB_FILE,
    STATE_FILE,
    JOIN_TOKEN_FILE,
    PEER_AUTHORITY_FILE,
    PEER_CERTIFICATE_FILE,
    PEER_KEY_FILE,
    ACCESS_PROOF_FILE,
    AUDIT_MARKER_FILE,
    EVENTS_FILE,
    ROOT_REQUEST_FILE,
    ROOT_ANSWER_FILE,
    RECOVER_REQUEST_FILE,
    RECOVER_ANSWER_FILE,
    RECOVERY_FILE,
];
/// Prefixes and suffixes of the node's numbered files.
const PATTERNS: [(&str, &str); 9] = [
    ("run-", ".rows"),
    ("run-", ".values"),
    ("wal-", ".log"),
    ("wal-spare-", ""),
    ("wal-newest-", ""),
    ("seg-", ".log"),
    ("snapshot-", ".tmp"),
    ("differs-", ""),
    ("RECOVERY-PLAN-", ".json"),
];

/// Takes the permissions of the group and of other users from the node's files, and from the directory unless it is
/// shared with other files. A mode that cannot be changed is logged, and does not prevent the start.
pub(super) fn restrict(directory: &Path) -> io::Result<()> {
    let (mut is_shared, mut refusal) = (false, None);
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_file() && name.to_str().is_some_and(is_own) {
            refusal = restrict_one(&entry.path()).err().map(|error| (entry.path(), error)).or(refusal);
        } else {
            // The root of a file system has this directory.
            is_shared |= name != "lost+found";
        }
    }
    if let Some((file, error)) = refusal {
        tracing::warn!(?file, %error, "other users may read the node's files; make this user their owner");
    }
    let mode = fs::metadata(directory)?.permissions().mode();
    if mode & STICKY != 0 {
        return Ok(());
    }
    let is_private = !is_shared && restrict_one(directory).is_ok();
    if !is_private && mode & WRITE_NOT_OWNER != 0 {
        tracing::warn!(
            ?directory,
            "other users may replace the node's files; give the node a directory that only this user may write to"
        );
    }
    Ok(())
}

fn is_own(name: &str) -> bool {
    NAMES.contains(&name.strip_suffix(".tmp").unwrap_or(name))
        || PATTERNS.iter().any(|(prefix, suffix)| name.starts_with(prefix) && name.ends_with(suffix))
}

fn restrict_one(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & NOT_OWNER == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !NOT_OWNER))
}

#[cfg(test)]
mod tests {
    use backup::inventory::{Place, treatment};

    use super::*;

    #[test]
    fn all_files_of_a_node_are_in_the_inventory_of_backups() {
        for name in NAMES.into_iter().chain(PATTERNS.map(|(prefix, _)| prefix)) {
            assert!(treatment(Place::File, name.as_bytes()).is_some(), "backup::inventory lacks {name}");
        }
    }
}
