//! Reading a backup as the bytes of a backup file.
//!
//! Guarantee: every byte is from a piece whose size and checksum match the manifest.

use std::{collections::VecDeque, vec};

use backup::{End, Kind, Section};
use bytes::Bytes;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    BackupInfo, Error, Identities, Repository, TRANSFERS_MAX,
    error::joined,
    manifest::{Manifest, Piece},
};

/// A backup in a repository.
pub struct StoredBackup {
    repository: Repository,
    manifest: Manifest,
}

impl StoredBackup {
    pub(crate) fn new(repository: Repository, manifest: Manifest) -> StoredBackup {
        StoredBackup { repository, manifest }
    }

    /// Describes the backup.
    pub fn info(&self) -> BackupInfo {
        BackupInfo::of(&self.manifest)
    }

    /// Begins to read the backup from its start.
    ///
    /// # Errors
    /// If the backup is encrypted, and there is no identity.
    pub fn reader(&self, identities: &Identities) -> Result<Reader, Error> {
        let is_encrypted = !self.manifest.recipients.is_empty();
        if is_encrypted {
            identities.require()?;
        }
        let pieces: Vec<_> = self.manifest.placed_pieces().map(|(piece, at)| (piece.clone(), at)).collect();
        Ok(Reader {
            repository: self.repository.clone(),
            identities: is_encrypted.then(|| identities.clone()),
            sections: self.manifest.pieces().map(|piece| u64::from(piece.sections)).sum(),
            waiting: pieces.into_iter(),
            loading: VecDeque::new(),
            part: Bytes::new(),
            position: 0,
            digest: Some(Xxh3::new()),
        })
    }
}

/// A piece that is being loaded, and its position within the current part if it belongs to a segment.
type Load = (JoinHandle<Result<Bytes, Error>>, Option<usize>);

/// A reader of one backup, which loads a few pieces ahead.
pub struct Reader {
    repository: Repository,
    identities: Option<Identities>,
    sections: u64,
    waiting: vec::IntoIter<(Piece, Option<usize>)>,
    loading: VecDeque<Load>,
    /// The piece of the current part.
    part: Bytes,
    /// Number of bytes of `part` that were returned.
    position: usize,
    /// Digest of all returned bytes; `None` after the end or an error.
    digest: Option<Xxh3>,
}

impl Reader {
    /// The next bytes of the file, or `None` after its last section.
    ///
    /// # Errors
    /// If a piece is missing or damaged, no identity fits, or the storage fails. Nothing is returned after that.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(mut digest) = self.digest.take() else { return Ok(None) };
        if let Some(bytes) = self.next_stored().await? {
            digest.update(&bytes);
            self.digest = Some(digest);
            return Ok(Some(bytes));
        }
        // The writer cannot compute this section, because it does not read the pieces that it reuses.
        let end = End { sections: self.sections, digest: digest.digest128().to_le_bytes().to_vec() };
        Ok(Some(Section::of(Kind::End, &end).encode().into()))
    }

    async fn next_stored(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            self.read_ahead();
            let until = self.loading.front().and_then(|(_, at)| *at).unwrap_or(self.part.len());
            if !(self.position..=self.part.len()).contains(&until) {
                return Err(Error::damaged("the manifest places a segment outside of its piece"));
            }
            if self.position < until {
                let start = std::mem::replace(&mut self.position, until);
                return Ok(Some(self.part.slice(start..until)));
            }
            let Some((load, at)) = self.loading.pop_front() else { return Ok(None) };
            let bytes = joined(load.await)??;
            if at.is_some() {
                return Ok(Some(bytes));
            }
            (self.part, self.position) = (bytes, 0);
        }
    }

    fn read_ahead(&mut self) {
        while self.loading.len() < TRANSFERS_MAX
            && let Some((piece, at)) = self.waiting.next()
        {
            let (repository, identities) = (self.repository.clone(), self.identities.clone());
            let load = tokio::spawn(async move { repository.load_piece(piece, identities).await });
            self.loading.push_back((load, at));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        for (load, _) in &self.loading {
            load.abort();
        }
    }
}
