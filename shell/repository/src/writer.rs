//! Writing a backup: sections are collected into pieces, which are uploaded concurrently.
//!
//! Guarantee: the manifest is written only after all its pieces are durable.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    mem,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    BackupId, BackupInfo, Error, ErrorKind, Recipients, Repository, Summary, TRANSFERS_MAX,
    catalog::Loaded,
    error::joined,
    manifest::{FORMAT, Manifest, Part, Piece, Segment},
    markers::{Activity, CLEANUP_TIME, Marker},
    names::{PieceName, hex},
    store::Folder,
};

/// Number of newest backups in which reusable segments are sought.
const SEARCHED_BACKUPS_MAX: usize = 100;
const NOT_STORED: &str = "the backup was not stored, and earlier backups are unchanged";

/// The result of a backup.
#[derive(Clone, Debug)]
pub struct Committed {
    /// Name of the backup.
    pub id: BackupId,
    /// Size of all its pieces, including reused pieces.
    pub bytes: u64,
    /// Size of the pieces that it has added.
    pub new_bytes: u64,
    /// Number of closed segments that it has added.
    pub new_segments: u64,
    /// Number of closed segments that it shares with earlier backups.
    pub reused_segments: u64,
}

/// Sections that are not yet in a piece.
#[derive(Clone, Default)]
struct Buffer {
    bytes: Vec<u8>,
    sections: u32,
}

impl Buffer {
    fn push(&mut self, section: &[u8]) {
        self.bytes.extend_from_slice(section);
        self.sections += 1;
    }
}

/// A segment of the new backup.
#[derive(Clone)]
struct SegmentDraft {
    at: usize,
    digest: [u8; 16],
    /// Numbers of its pieces; `None` if an earlier backup has them.
    uploads: Option<Vec<usize>>,
}

/// A position in a backup.
#[derive(Clone, Default)]
pub struct Mark {
    /// Number of complete parts.
    parts: usize,
    /// The sections of the open part.
    buffer: Buffer,
    /// The segments of the open part.
    segments: Vec<SegmentDraft>,
}

/// A backup that is being written. It ends with [`Writer::commit`] or [`Writer::abort`].
pub struct Writer {
    repository: Repository,
    marker: Marker,
    wall_ms: u64,
    /// See [`Manifest::follows`].
    follows: BTreeSet<BackupId>,
    recipients: Recipients,
    /// The digests of `reusable`, from the newest backup first.
    known: Vec<[u8; 16]>,
    reusable: BTreeMap<[u8; 16], Vec<Piece>>,
    /// The complete parts: the number of each part's piece, and its segments.
    parts: Vec<(usize, Vec<SegmentDraft>)>,
    /// The sections and the segments of the open part.
    buffer: Buffer,
    segments: Vec<SegmentDraft>,
    /// The newest batches of the last segment, while that segment is being written.
    batches: Option<Buffer>,
    uploading: JoinSet<Result<(usize, Piece), Error>>,
    /// All started uploads by their numbers, each with its piece once that is durable.
    uploads: Vec<Option<Piece>>,
}

impl Repository {
    /// Begins a backup that starts at this time. `preamble` is the beginning of a backup file.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn begin(
        &self,
        wall_ms: u64,
        recipients: Recipients,
        preamble: &[u8],
    ) -> Result<Writer, Error> {
        let mut writer = Writer {
            repository: self.clone(),
            marker: Marker::new(Activity::Backup, BackupId::new(wall_ms)),
            wall_ms,
            recipients,
            follows: BTreeSet::new(),
            known: Vec::new(),
            reusable: BTreeMap::new(),
            parts: Vec::new(),
            buffer: Buffer { bytes: preamble.to_vec(), sections: 0 },
            segments: Vec::new(),
            batches: None,
            uploading: JoinSet::new(),
            uploads: Vec::new(),
        };
        // From here on, no prune deletes a piece of a backup that is still listed.
        self.announce(&writer.marker).await.map_err(|error| error.leaving(NOT_STORED))?;
        if let Err(error) = writer.read_earlier_backups().await {
            writer.abort().await;
            return Err(error.leaving(NOT_STORED));
        }
        Ok(writer)
    }
}

impl Writer {
    /// Digests of the closed segments that the repository has for the same recipients, the newest first.
    pub fn known_segments(&self) -> &[[u8; 16]] {
        &self.known
    }

    /// Adds an encoded section that only this backup uses.
    ///
    /// # Errors
    /// If an upload has failed.
    pub async fn section(&mut self, encoded: &[u8]) -> Result<(), Error> {
        self.end_segment().await?;
        if self.buffer.bytes.len() >= self.repository.piece_bytes {
            self.end_part().await?;
        }
        self.buffer.push(encoded);
        Ok(())
    }

    /// Begins the batches of a closed segment, which later backups can reuse. The next other call ends them.
    ///
    /// # Errors
    /// If an upload has failed.
    pub async fn begin_segment(&mut self, digest: [u8; 16]) -> Result<(), Error> {
        self.end_segment().await?;
        self.segments.push(SegmentDraft { at: self.buffer.bytes.len(), digest, uploads: Some(Vec::new()) });
        self.batches = Some(Buffer::default());
        Ok(())
    }

    /// Adds an encoded section to the segment that was begun. Without such a segment, it works like
    /// [`Writer::section`].
    ///
    /// # Errors
    /// If an upload has failed.
    pub async fn batches(&mut self, encoded: &[u8]) -> Result<(), Error> {
        let Some(batches) = &mut self.batches else { return self.section(encoded).await };
        batches.push(encoded);
        if batches.bytes.len() >= self.repository.piece_bytes {
            self.end_segment().await?;
            self.batches = Some(Buffer::default());
        }
        Ok(())
    }

    /// Adds the batches of one of the [`Writer::known_segments`].
    ///
    /// # Errors
    /// If the segment is unknown, or an upload has failed.
    pub async fn reuse_segment(&mut self, digest: [u8; 16]) -> Result<(), Error> {
        if !self.reusable.contains_key(&digest) {
            let message = format!("the node left out segment {}, which the repository lacks", hex(&digest));
            return Err(Error::new(ErrorKind::NotFound, message, "report this as a bug").leaving(NOT_STORED));
        }
        self.end_segment().await?;
        self.segments.push(SegmentDraft { at: self.buffer.bytes.len(), digest, uploads: None });
        Ok(())
    }

    /// The current position.
    ///
    /// # Panics
    /// Within the batches of a segment.
    pub fn mark(&self) -> Mark {
        assert!(self.batches.is_none(), "a position is outside of segments");
        Mark { parts: self.parts.len(), buffer: self.buffer.clone(), segments: self.segments.clone() }
    }

    /// Withdraws everything after a position. The next prune deletes the withdrawn pieces.
    pub fn rewind(&mut self, mark: &Mark) {
        self.parts.truncate(mark.parts);
        (self.buffer, self.segments, self.batches) = (mark.buffer.clone(), mark.segments.clone(), None);
    }

    /// Reads the pieces that the backup shares with earlier backups, and records each damaged piece.
    ///
    /// # Errors
    /// [`ErrorKind::Damaged`] if this backup could not be restored. The next backup stores the damaged segments again.
    pub async fn verify_reused(&self, progress: &(dyn Fn(u64) + Sync)) -> Result<(), Error> {
        let drafts = self.parts.iter().flat_map(|(_, segments)| segments).chain(&self.segments);
        let reused = drafts.filter(|draft| draft.uploads.is_none());
        let pieces: Vec<Piece> = reused.flat_map(|draft| self.reusable[&draft.digest].clone()).collect();
        let repository = &self.repository;
        let mut verdicts = stream::iter(pieces)
            .map(|piece| async move { repository.fault(&piece).await.map(|fault| (piece, fault)) })
            .buffer_unordered(TRANSFERS_MAX);
        let (mut first_fault, not_stored) = (None, |error: Error| error.leaving(NOT_STORED));
        while let Some((piece, fault)) = verdicts.try_next().await.map_err(not_stored)? {
            progress(piece.bytes);
            if fault.is_some() {
                let record = repository.store.put(Folder::Damaged, piece.name.as_str(), bytes::Bytes::new());
                record.await.map_err(not_stored)?;
                first_fault = first_fault.or(fault);
            }
        }
        first_fault.map_or(Ok(()), |fault| Err(not_stored(Error::damaged(fault))))
    }

    /// Completes the backup.
    ///
    /// # Errors
    /// If the storage fails, or a prune took this process for dead. The message says whether the backup may exist.
    pub async fn commit(mut self, summary: Summary) -> Result<Committed, Error> {
        let (manifest, committed) = match self.prepare(summary).await {
            Ok(prepared) => prepared,
            Err(error) => {
                self.abort().await;
                return Err(error);
            }
        };
        let (store, name) = (&self.repository.store, Manifest::object_name(&committed.id));
        let uncertain = format!("backup {} may exist, and earlier backups are unchanged", committed.id);
        // After a failure the marker stays, because the write may still arrive.
        store.put(Folder::Backups, &name, manifest).await.map_err(|error| error.leaving(&uncertain))?;
        // A prune that removes the marker after this check reads the manifest before it deletes a piece.
        match self.repository.confirm(&self.marker).await {
            Ok(()) => {
                self.repository.withdraw(&self.marker).await;
                Ok(committed)
            }
            Err(error) if error.kind == ErrorKind::Conflict => {
                store.delete(Folder::Backups, &name).await.map_err(|error| error.leaving(&uncertain))?;
                Err(error.leaving(NOT_STORED))
            }
            Err(error) => Err(error.leaving(&uncertain)),
        }
    }

    /// Gives the backup up, and deletes its pieces as far as the storage allows. A prune deletes the rest.
    pub async fn abort(mut self) {
        let _ = timeout(CLEANUP_TIME, async { while self.uploading.join_next().await.is_some() {} }).await;
        self.uploading.abort_all();
        for number in 0..self.uploads.len() {
            let name = PieceName::new(&self.marker.id, number);
            let deleted =
                timeout(CLEANUP_TIME, self.repository.store.delete(Folder::Pieces, name.as_str())).await;
            if !matches!(deleted, Ok(Ok(()))) {
                break;
            }
        }
        self.repository.withdraw(&self.marker).await;
    }

    async fn read_earlier_backups(&mut self) -> Result<(), Error> {
        let ids = self.repository.ids().await?;
        self.follows = ids.iter().filter(|id| **id > self.marker.id).cloned().collect();
        let ids = ids.into_iter().rev().take(SEARCHED_BACKUPS_MAX).collect();
        let (inventory, recipients) = (self.repository.inventory().await?, self.recipients.texts());
        let mut manifests = self.repository.manifests(ids);
        while let Some(loaded) = manifests.try_next().await? {
            let manifest = match loaded {
                Loaded::Valid(manifest) if manifest.recipients == recipients => manifest,
                _ => continue,
            };
            for segment in manifest.parts.into_iter().flat_map(|part| part.segments) {
                if let Some(digest) = segment.digest()
                    && let Entry::Vacant(entry) = self.reusable.entry(digest)
                    && segment.pieces.iter().all(|piece| inventory.fault(piece).is_none())
                {
                    entry.insert(segment.pieces);
                    self.known.push(digest);
                }
            }
        }
        Ok(())
    }

    async fn end_segment(&mut self) -> Result<(), Error> {
        if let Some(batches) = self.batches.take().filter(|batches| batches.sections > 0) {
            let number = self.upload(batches).await?;
            let uploads = self.segments.last_mut().and_then(|segment| segment.uploads.as_mut());
            uploads.expect("batches belong to a new segment").push(number);
        }
        Ok(())
    }

    async fn end_part(&mut self) -> Result<(), Error> {
        let buffer = mem::take(&mut self.buffer);
        let number = self.upload(buffer).await?;
        self.parts.push((number, mem::take(&mut self.segments)));
        Ok(())
    }

    /// Starts the upload of a piece, and returns the piece's number.
    async fn upload(&mut self, buffer: Buffer) -> Result<usize, Error> {
        self.await_uploads(TRANSFERS_MAX - 1).await?;
        let number = self.uploads.len();
        self.uploads.push(None);
        let name = PieceName::new(&self.marker.id, number);
        let (repository, recipients) = (self.repository.clone(), self.recipients.clone());
        self.uploading.spawn(async move {
            let stored = repository.store_piece(name, buffer.bytes, buffer.sections, recipients).await;
            stored.map(|piece| (number, piece))
        });
        Ok(number)
    }

    /// Waits until at most this many uploads are running.
    async fn await_uploads(&mut self, running_max: usize) -> Result<(), Error> {
        while self.uploading.len() > running_max
            && let Some(ended) = self.uploading.join_next().await
        {
            let (number, piece) = joined(ended)?.map_err(|error| error.leaving(NOT_STORED))?;
            self.uploads[number] = Some(piece);
        }
        Ok(())
    }

    /// Uploads the last pieces, and encodes the manifest.
    async fn prepare(&mut self, summary: Summary) -> Result<(bytes::Bytes, Committed), Error> {
        self.end_segment().await?;
        self.end_part().await?;
        self.await_uploads(0).await?;
        let id = self.marker.id.clone();
        let mut committed = Committed { id, bytes: 0, new_bytes: 0, new_segments: 0, reused_segments: 0 };
        let mut uploaded = |number: usize| {
            // A piece is absent only if the caller has continued after an error.
            let lost = || Error::new(ErrorKind::Unavailable, "an upload has failed", "run the command again");
            let piece = self.uploads[number].clone().ok_or_else(|| lost().leaving(NOT_STORED))?;
            committed.new_bytes += piece.bytes;
            Ok::<Piece, Error>(piece)
        };
        let mut parts = Vec::new();
        for (number, drafts) in &self.parts {
            let mut segments = Vec::new();
            for draft in drafts {
                let pieces = match &draft.uploads {
                    Some(numbers) => {
                        committed.new_segments += 1;
                        numbers.iter().map(|&number| uploaded(number)).collect::<Result<Vec<_>, _>>()?
                    }
                    None => {
                        committed.reused_segments += 1;
                        self.reusable[&draft.digest].clone()
                    }
                };
                segments.push(Segment { at: draft.at, digest: hex(&draft.digest), pieces });
            }
            parts.push(Part { piece: uploaded(*number)?, segments });
        }
        let manifest = Manifest {
            format: FORMAT,
            id: committed.id.clone(),
            wall_ms: self.wall_ms,
            follows: Some(mem::take(&mut self.follows)),
            summary,
            recipients: self.recipients.texts(),
            parts,
        };
        committed.bytes = BackupInfo::of(&manifest).bytes;
        self.repository.confirm(&self.marker).await.map_err(|error| error.leaving(NOT_STORED))?;
        Ok((manifest.encode().map_err(|error| error.leaving(NOT_STORED))?, committed))
    }
}
