//! The list of the keys that the runs of a migration have copied. A migration deletes no other key.
//!
//! The list is a local file, since a list among the target's keys would show up in the applications' scans. Each record
//! has 16 bytes: a key's hash, whose lowest bit marks the key's removal. A key is listed before it is written. A lost
//! list therefore only makes a later run keep outdated copies, and name them.

use std::{
    collections::HashSet,
    env,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use cli_support::{failure::Failure, output::tell};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

const RECORD_BYTES: usize = 16;
const REMOVED: u128 = 1;
/// Most kept keys that are named.
pub const NAMED_KEPT_MAX: u64 = 20;

/// The copied keys, each within a numbered scope such as a pair of databases.
#[derive(Default)]
pub struct Copies {
    hashes: HashSet<u128>,
    /// Records that the file lacks.
    unsaved: Vec<u8>,
    /// `None` once the file has failed.
    file: Option<File>,
    /// Whether the user lets every key count as a copy.
    covers_all: bool,
}

impl Copies {
    /// Reads the list of the migration between the two sides that this text identifies.
    pub fn open(sides: &str, covers_all: bool) -> Copies {
        let folder = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|folder| folder.is_absolute());
        let folder = folder.or_else(|| Some(env::home_dir()?.join(".local/state")));
        let loaded = folder
            .ok_or_else(|| io::Error::other("there is no home directory"))
            .and_then(|folder| Copies::load(&folder.join("quorate/migrations"), sides));
        Copies { covers_all, ..loaded.inspect_err(warn).unwrap_or_default() }
    }

    fn load(folder: &Path, sides: &str) -> io::Result<Copies> {
        fs::create_dir_all(folder)?;
        let path = folder.join(format!("{:032x}", xxh3_128(sides.as_bytes())));
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let (mut bytes, mut hashes) = (Vec::new(), HashSet::new());
        file.read_to_end(&mut bytes)?;
        let (records, torn) = bytes.as_chunks::<RECORD_BYTES>();
        if !torn.is_empty() {
            file.set_len((bytes.len() - torn.len()) as u64)?;
        }
        for record in records.iter().copied().map(u128::from_le_bytes) {
            match record & REMOVED {
                0 => hashes.insert(record),
                _ => hashes.remove(&(record ^ REMOVED)),
            };
        }
        Ok(Copies { hashes, file: Some(file), ..Copies::default() })
    }

    /// Forgets all keys, since the target is empty.
    pub fn clear(&mut self) {
        self.hashes.clear();
        if let Some(Err(error)) = self.file.as_ref().map(|file| file.set_len(0)) {
            warn(&error);
        }
    }

    pub fn may_delete(&self, scope: u64, key: &[u8]) -> bool {
        self.covers_all || self.hashes.contains(&hash(scope, key))
    }

    pub fn add(&mut self, scope: u64, key: &[u8]) {
        let record = hash(scope, key);
        if self.hashes.insert(record) {
            self.unsaved.extend(record.to_le_bytes());
        }
    }

    /// Forgets a key after its deletion, since another client may now take its name.
    pub fn remove(&mut self, scope: u64, key: &[u8]) {
        let record = hash(scope, key);
        if self.hashes.remove(&record) {
            self.unsaved.extend((record | REMOVED).to_le_bytes());
        }
    }

    /// Appends the changes to the file. The running migration does not need the file, so an error is only a warning.
    pub fn save(&mut self) {
        if let Some(Err(error)) = self.file.as_mut().map(|file| file.write_all(&self.unsaved)) {
            warn(&error);
            self.file = None;
        }
        self.unsaved.clear();
    }
}

fn hash(scope: u64, key: &[u8]) -> u128 {
    xxh3_128_with_seed(key, scope) & !REMOVED
}

fn warn(error: &io::Error) {
    tell!(
        "warning: the list of copied keys cannot be stored ({error}), so --resume will not delete them; \
         set XDG_STATE_HOME to a writable directory"
    );
}

/// The result of a migration that has left surplus keys alone.
pub fn kept_keys(count: u64) -> Failure {
    Failure::error(format!(
        "kept {count} keys that the source lacks and that this migration has not copied; all other keys are equal"
    ))
    .next("if they belong to other clients, the migration is complete; otherwise add --resume --delete-surplus")
}

/// The refusal of a source that seems to have lost its data.
pub fn emptied_source() -> Failure {
    Failure::error(
        "the source has none of Quorate's keys, as after a restart without its files; nothing was done",
    )
    .next("check the source's address and data; if Quorate's keys are all outdated, add --delete-surplus")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_outlasts_its_run_and_a_torn_record() {
        let folder = tempfile::tempdir().unwrap();
        let load = |sides| Copies::load(folder.path(), sides).unwrap();
        let mut first = load("a");
        first.add(0, b"stays");
        first.add(0, b"goes");
        first.unsaved.push(7);
        first.save();
        let mut second = load("a");
        second.remove(0, b"goes");
        second.save();
        let third = load("a");
        assert!(third.may_delete(0, b"stays") && !third.may_delete(0, b"goes"));
        assert!(!third.may_delete(1, b"stays") && !load("b").may_delete(0, b"stays"));
    }
}
