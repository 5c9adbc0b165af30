//! The last proof in the data directory, so that `stale_s` holds across restarts.
//!
//! The file has four little-endian numbers of 8 bytes and their XXH3 hash. It is overwritten in place, so that it needs
//! no new space on a full disk. An old, damaged or empty file only makes the node wait for a proof earlier.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use host::disk::ACCESS_PROOF_FILE;
use storage::STATE_FILE;
use xxhash_rust::xxh3::xxh3_64;

/// A proof, with the revisions that it has confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredProof {
    /// Wall time at which the proof began.
    pub(super) wall_ms: u64,
    pub(super) record_revision: u64,
    pub(super) etcd_revision: u64,
    pub(super) is_enforced: bool,
}

impl StoredProof {
    /// The last proof of a directory whose node has not started yet. A directory of an earlier release has state but
    /// no such file, and counts as proven long ago.
    pub(super) fn load(data_dir: &Path) -> Option<StoredProof> {
        match fs::read(data_dir.join(ACCESS_PROOF_FILE)) {
            Ok(bytes) => StoredProof::decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                data_dir.join(STATE_FILE).exists().then(StoredProof::default)
            }
            Err(_) => None,
        }
    }

    /// Writes a proof, or that the directory has had none.
    pub(super) fn store(proof: Option<StoredProof>, data_dir: &Path) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(data_dir.join(ACCESS_PROOF_FILE))?;
        file.write_all_at(&proof.map_or(vec![0; 40], StoredProof::encode), 0)?;
        file.sync_data()
    }

    fn encode(self) -> Vec<u8> {
        let numbers = [self.wall_ms, self.record_revision, self.etcd_revision, self.is_enforced.into()];
        let body = numbers.map(u64::to_le_bytes).concat();
        [&body[..], &xxh3_64(&body).to_le_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<StoredProof> {
        let numbers: Vec<u64> = bytes.as_chunks::<8>().0.iter().copied().map(u64::from_le_bytes).collect();
        let [wall_ms, record_revision, etcd_revision, is_enforced, _] = numbers[..] else { return None };
        let proof = StoredProof { wall_ms, record_revision, etcd_revision, is_enforced: is_enforced != 0 };
        (proof.encode() == bytes).then_some(proof)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_or_the_state_of_an_earlier_release_is_a_proof() {
        let directory = tempfile::tempdir().unwrap();
        let (path, file) = (directory.path(), directory.path().join(ACCESS_PROOF_FILE));
        assert_eq!(StoredProof::load(path), None);
        fs::write(path.join(STATE_FILE), b"").unwrap();
        assert_eq!(StoredProof::load(path), Some(StoredProof::default()));
        let proof = StoredProof { wall_ms: 5, record_revision: 6, etcd_revision: 7, is_enforced: true };
        for stored in [None, Some(proof)] {
            StoredProof::store(stored, path).unwrap();
            assert_eq!(StoredProof::load(path), stored);
        }
        let intact = fs::read(&file).unwrap();
        for index in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[index] ^= 2;
            assert_eq!([&damaged[..], &intact[..index]].map(StoredProof::decode), [None, None]);
        }
    }
}
