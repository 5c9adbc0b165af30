//! Reads of one immutable file of rows or values. Every block and index has a checksum that also covers its file and offset.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableTable};
use types::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    directory::{CacheSlot, RunDirectory, file_name, lock},
    index::{Extent, Index},
};
use crate::{
    DiskError, File, RowMeta, StoreError,
    scrub::reads::MeteredReads,
    store::{
        engine::{corrupt, engine_error, guarded},
        format::{Place, TableKey, keys_of},
    },
};

pub(super) const CHECKSUM_BYTES: usize = 4;
/// Four chunks of this length fill a page of redb. The length is part of the format.
const VALUE_CHUNK_BYTES: u32 = 990;

/// The blocks and indexes of the embedded files.
pub(super) enum Chunks {
    /// Those of all groups, in one read transaction.
    Table(ReadOnlyTable<&'static TableKey, &'static [u8]>),
    /// Those of some groups, in memory.
    Copies(BTreeMap<TableKey, Vec<u8>>),
}

impl Chunks {
    fn get(&self, key: &TableKey) -> Result<Option<Vec<u8>>, StoreError> {
        match self {
            Chunks::Table(table) => {
                guarded(|| Ok(table.get(key).map_err(engine_error)?.map(|chunk| chunk.value().to_vec())))
            }
            Chunks::Copies(copies) => Ok(copies.get(key).cloned()),
        }
    }

    /// Copies the chunks of some groups without verifying them, which each read does. `None` if they are copies already,
    /// or if redb cannot list them.
    pub fn copy(&self, groups: &[GroupId]) -> Option<Chunks> {
        let (Chunks::Table(table), mut copies) = (self, BTreeMap::new()) else { return None };
        let copy = |[first, last]: [TableKey; 2]| {
            for entry in table.range(&first..=&last).map_err(engine_error)? {
                let (key, chunk) = entry.map_err(engine_error)?;
                copies.insert(*key.value(), chunk.value().to_vec());
            }
            Ok(())
        };
        guarded(|| groups.iter().copied().map(keys_of).try_for_each(copy)).ok()?;
        Some(Chunks::Copies(copies))
    }
}

/// The catalog's description of a file.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct FileInfo {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint32, tag = "2")]
    pub bytes: u32,
    /// Whether the file is stored inside redb.
    #[prost(bool, tag = "3")]
    pub is_embedded: bool,
    /// Start of the top index, which ends the file.
    #[prost(uint32, tag = "4")]
    pub top_offset: u32,
    /// A hash of all checksums. The top index repeats it, so that no other node's file passes for this one.
    #[prost(fixed64, tag = "5")]
    pub digest: u64,
    /// The lowest and the highest modification revision. A value file numbers its values from 0 instead.
    #[prost(uint64, tag = "6")]
    pub oldest: u64,
    #[prost(uint64, tag = "7")]
    pub newest: u64,
    /// Sum of the rows' [weights](super::group::weight), or of the values' lengths.
    #[prost(uint64, tag = "8")]
    pub weight: u64,
    #[prost(uint64, tag = "9")]
    pub deletions: u64,
    /// The [`section_bits`] of all keys.
    #[prost(uint64, tag = "10")]
    pub sections: u64,
    /// Whether this is a [value file](super::values).
    #[prost(bool, tag = "11")]
    pub has_values: bool,
}

impl FileInfo {
    /// The parts of a block or an index that are one entry of redb each. A long value has several, because redb rounds a
    /// long entry up to a power of two.
    pub fn chunks_of(&self, Extent { offset, bytes }: Extent) -> impl Iterator<Item = Extent> + use<> {
        let chunk_bytes = if self.has_values { VALUE_CHUNK_BYTES } else { u32::MAX };
        let chunk =
            move |at| Extent { offset: offset.saturating_add(at), bytes: chunk_bytes.min(bytes - at) };
        (0..bytes).step_by(chunk_bytes as usize).map(chunk)
    }
}

/// One bit for clients' keys, and one for each kind of reserved key, between two keys. A scan of one kind thus reads no
/// file without that kind.
#[inline]
pub(super) fn section_bits(first: &[u8], last: Option<&[u8]>) -> u64 {
    // The kinds are letters, so the bits begin below `A`.
    const FIRST_SECTION: u16 = b'@' as u16;
    const LAST_BIT: u16 = u64::BITS as u16 - 1;
    let bit = |key| crate::store::key::section(key).saturating_sub(FIRST_SECTION).min(LAST_BIT);
    u64::MAX << bit(first) & u64::MAX >> (LAST_BIT - last.map_or(LAST_BIT, bit))
}

/// The checksum of the block or index at this offset.
pub(super) fn checksum(number: u64, offset: u32, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let seed = xxh3_64([number, offset.into()].map(u64::to_le_bytes).as_flattened());
    let mut hasher = crc32fast::Hasher::new_with_initial(seed as u32);
    hasher.update(bytes);
    hasher.finalize().to_le_bytes()
}

/// The key in redb of a part of an embedded file.
pub(super) fn chunk_key(group: GroupId, file: u64, offset: u32) -> TableKey {
    Place { revision: file, number: offset.into() }.key(group)
}

/// A file that exists as long as this value does, unless it is embedded: then its reader's [`Chunks`] keep it.
pub(super) struct RunFile {
    pub group: GroupId,
    pub info: FileInfo,
    /// The last revision that has made a version refer to a value in this file.
    pub referred_at: AtomicU64,
    pub directory: Arc<RunDirectory>,
    handle: Arc<CacheSlot<dyn File>>,
    top: OnceLock<TopIndex>,
}

struct TopIndex {
    index: Index,
    chapters: Vec<Arc<CacheSlot<Index>>>,
}

impl RunFile {
    pub fn new(directory: &Arc<RunDirectory>, group: GroupId, info: FileInfo) -> Arc<RunFile> {
        let (directory, referred_at) = (directory.clone(), AtomicU64::new(0));
        let file =
            RunFile { group, info, referred_at, directory, handle: Arc::default(), top: OnceLock::new() };
        file.directory.used_bytes.fetch_add(file.own_bytes(), Relaxed);
        Arc::new(file)
    }

    pub fn name(&self) -> String {
        file_name(self.group, &self.info)
    }

    /// The disk space that the file takes outside redb.
    pub fn own_bytes(&self) -> u64 {
        if self.info.is_embedded { 0 } else { self.info.bytes.into() }
    }

    pub fn damaged(&self, reason: impl fmt::Display) -> StoreError {
        match self.info.is_embedded {
            true => corrupt(format!("run {:x} of group {}: {reason}", self.info.number, self.group)),
            false => StoreError::Corrupt { file: self.name(), reason: reason.to_string() },
        }
    }

    pub fn malformed(&self) -> StoreError {
        self.damaged("a row or an index is malformed")
    }

    /// Opens the file, if it has its length.
    pub fn open(&self) -> Result<Arc<dyn File>, StoreError> {
        let file = match self.directory.files.open(&self.name()) {
            Err(DiskError::NotFound(_)) => return Err(self.damaged("it is missing")),
            opened => opened?,
        };
        match file.len()? {
            bytes if bytes == self.own_bytes() => Ok(file),
            bytes => Err(self.damaged(format!("it has {bytes} bytes, not {}", self.info.bytes))),
        }
    }

    /// Reads bytes of a file that is not embedded, without verifying them.
    pub fn read_raw(&self, offset: u64, bytes: u64) -> Result<Vec<u8>, StoreError> {
        if offset.saturating_add(bytes) > self.own_bytes() {
            return Err(self.malformed());
        }
        let handle = self.directory.handles.get(&self.handle, || Ok((self.open()?, 1)))?;
        handle.read_vec_at(offset, bytes as usize).map_err(|error| self.open().err().unwrap_or(error.into()))
    }

    /// Checks the bytes of a block or an index, and returns their length without the checksum.
    pub fn check(&self, offset: u32, bytes: &[u8]) -> Result<usize, StoreError> {
        match bytes.split_last_chunk() {
            Some((bytes, stored)) if checksum(self.info.number, offset, bytes) == *stored => Ok(bytes.len()),
            _ => Err(self.damaged(format!("the checksum of the block at byte {offset} does not match"))),
        }
    }

    /// Reads and checks a block or an index.
    pub fn read(&self, chunks: &Chunks, Extent { offset, bytes }: Extent) -> Result<Vec<u8>, StoreError> {
        let mut bytes = if self.info.is_embedded {
            let mut whole = Vec::new();
            for Extent { offset, .. } in self.info.chunks_of(Extent { offset, bytes }) {
                let chunk = chunks.get(&chunk_key(self.group, self.info.number, offset))?;
                if types::has_bug!(chunk.is_none() && types::Planted::MissingBlockIsEmpty.is_planted()) {
                    return Ok(Vec::new());
                }
                let chunk =
                    chunk.ok_or_else(|| self.damaged(format!("the block at byte {offset} is missing")))?;
                if whole.is_empty() { whole = chunk } else { whole.extend(chunk) }
            }
            whole
        } else {
            self.read_raw(offset.into(), bytes.into())?
        };
        bytes.truncate(self.check(offset, &bytes)?);
        Ok(bytes)
    }

    /// Returns a checked block, which may be a recent one.
    pub fn block(&self, chunks: &Chunks, extent: Extent) -> Result<Bytes, StoreError> {
        self.directory.blocks.get((self.info.number, extent.offset), || self.read(chunks, extent))
    }

    fn top_extent(&self) -> Extent {
        Extent { offset: self.info.top_offset, bytes: self.info.bytes.saturating_sub(self.info.top_offset) }
    }

    fn decode_top(&self, bytes: Vec<u8>) -> Result<Index, StoreError> {
        if !bytes.ends_with(&self.info.digest.to_le_bytes()) {
            return Err(self.damaged("it is not the file that the catalog names"));
        }
        Index::decode(bytes).ok_or_else(|| self.malformed())
    }

    fn load_top(&self, chunks: &Chunks) -> Result<&TopIndex, StoreError> {
        if let Some(top) = self.top.get() {
            return Ok(top);
        }
        let index = self.decode_top(self.read(chunks, self.top_extent())?)?;
        Ok(self
            .top
            .get_or_init(|| TopIndex { chapters: (0..index.len()).map(|_| Arc::default()).collect(), index }))
    }

    pub fn top(&self, chunks: &Chunks) -> Result<&Index, StoreError> {
        self.load_top(chunks).map(|top| &top.index)
    }

    pub fn chapter(&self, chunks: &Chunks, number: usize) -> Result<Arc<Index>, StoreError> {
        let top = self.load_top(chunks)?;
        self.directory.chapters.get(&top.chapters[number], || {
            let at = top.index.extent(number);
            let bytes = match self.read(chunks, at) {
                Err(_)
                    if types::has_bug!(
                        self.info.has_values && types::Planted::ValueIndexUnchecked.is_planted()
                    ) =>
                {
                    self.read_raw(at.offset.into(), at.bytes.into())?
                }
                read => read?,
            };
            let index = Index::decode(bytes).ok_or_else(|| self.malformed())?;
            let bytes = index.memory_bytes();
            Ok((Arc::new(index), bytes))
        })
    }

    /// Verifies the chapters from `first` on, past this process's indexes and the operating system's cache. Returns
    /// the next chapter if the reads are spent before the end, or the offset of damage.
    pub fn scrub(&self, chunks: &Chunks, first: u64, reads: &mut MeteredReads) -> Result<Option<u64>, u32> {
        let file = (!self.info.is_embedded).then(|| self.open()).transpose();
        let file = file.map_err(|error| reads.note(error)).or(Err(0_u32))?;
        // Verifies consecutive extents, and returns the first.
        let verify = |extents: &[Extent], reads: &mut MeteredReads| {
            let (offset, bytes) = (extents[0].offset, extents.iter().map(|at| u64::from(at.bytes)).sum());
            let Some(file) = &file else {
                reads.count_cached(bytes);
                return extents
                    .iter()
                    .try_rfold(Vec::new(), |_, at| self.read(chunks, *at))
                    .map_err(|error| reads.note(error))
                    .or(Err(0_u32));
            };
            let mut all = reads.read(&**file, offset.into(), bytes).ok_or(offset)?;
            let mut rest = &all[..];
            for at in extents {
                self.check(at.offset, rest.split_off(..at.bytes as usize).ok_or(offset)?)
                    .map_err(|_| at.offset)?;
            }
            all.truncate(extents[0].bytes as usize - CHECKSUM_BYTES);
            Ok(all)
        };
        let top = self.decode_top(verify(&[self.top_extent()], reads)?).map_err(|_| self.info.top_offset)?;
        for number in first as usize..top.len() {
            if reads.are_spent() && number as u64 > first {
                return Ok(Some(number as u64));
            }
            let chapter =
                Index::decode(verify(&[top.extent(number)], reads)?).ok_or(top.extent(number).offset)?;
            verify(&Vec::from_iter((0..chapter.len()).map(|block| chapter.extent(block))), reads)?;
        }
        Ok(None)
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        if !self.info.is_embedded {
            // The last close of a removed file would wait for the disk.
            *lock(&self.handle) = None;
            self.directory.used_bytes.fetch_sub(self.own_bytes(), Relaxed);
            lock(&self.directory.unused).push(self.name());
        }
    }
}

impl fmt::Debug for RunFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.info.fmt(f)
    }
}

/// The position of a value in a file that is not embedded.
#[derive(Clone, Debug)]
pub(in crate::store) struct FileValue {
    pub(super) file: Arc<RunFile>,
    pub(super) offset: u64,
}

impl FileValue {
    /// Notes that a version of this revision refers to the value.
    pub fn refer(&self, revision: u64) -> FileValue {
        self.file.referred_at.fetch_max(revision, Relaxed);
        self.clone()
    }

    pub fn read(&self, meta: &RowMeta) -> Result<Vec<u8>, StoreError> {
        let value = self.file.read_raw(self.offset, meta.value_bytes)?;
        if xxh3_64(&value) != meta.value_hash {
            return Err(self
                .file
                .damaged(format!("the value at byte {} does not match its hash", self.offset)));
        }
        Ok(value)
    }
}
