//! Builds one file of blocks and indexes in memory. The file is durable once it is complete.

use std::{mem, sync::Arc};

use types::GroupId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    directory::RunDirectory,
    file::{FileInfo, RunFile, checksum, chunk_key},
    index::{Extent, IndexBuilder},
    plan::Sizes,
};
use crate::{
    DiskError, StoreError,
    store::engine::{KeyedTable, insert_sorted},
};

/// Length of one write. The driver may pause a job between two writes.
const WRITE_BYTES: usize = 256 * 1024;
/// Length of the blocks at which a chapter ends early, since the scrub reads a whole chapter at once.
const CHAPTER_BYTES_MAX: usize = 1024 * 1024;
/// Most bytes of the keys in a chapter's index without their prefix, since a get may have to read that index.
const CHAPTER_SUFFIX_BYTES_MAX: usize = 4 * 1024;

/// The destination of a job's files.
pub(super) struct FileSink<'txn> {
    pub directory: Arc<RunDirectory>,
    pub chunks: KeyedTable<'txn>,
    pub sizes: Sizes,
    /// Free space that each file must leave for redb, if nobody has checked the space of the whole job.
    pub leaves_bytes: Option<u64>,
}

/// An unfinished file.
#[derive(Default)]
pub(super) struct FileBuilder {
    /// Empty between two files. The caller appends the content of each block.
    pub bytes: Vec<u8>,
    pub info: FileInfo,
    pub chapter: IndexBuilder,
    /// The highest revision in the unfinished block.
    pub block_newest: u64,
    top: IndexBuilder,
    extents: Vec<Extent>,
    block_at: usize,
    chapter_at: usize,
}

impl FileBuilder {
    /// Length of the unfinished block.
    pub fn block_bytes(&self) -> usize {
        self.bytes.len() - self.block_at
    }

    /// Ends a block, and begins one whose keys are not below `separator`.
    pub fn next_block(&mut self, sink: &FileSink<'_>, separator: &[u8]) {
        self.end_block();
        if self.chapter.len() == sink.sizes.chapter_blocks()
            || self.bytes.len() - self.chapter_at >= CHAPTER_BYTES_MAX
            || self.chapter.suffix_bytes_with(separator) > CHAPTER_SUFFIX_BYTES_MAX
        {
            self.end_chapter();
            self.top.begin_entry(separator);
        } else {
            self.chapter.begin_entry(separator);
        }
    }

    /// Ends the block or index at the file's end with its checksum.
    fn seal(&mut self) -> Extent {
        let offset = self.block_at as u32;
        let sum = checksum(self.info.number, offset, &self.bytes[self.block_at..]);
        self.bytes.extend_from_slice(&sum);
        self.info.digest = xxh3_64_with_seed(&sum, self.info.digest);
        self.block_at = self.bytes.len();
        let extent = Extent { offset, bytes: self.bytes.len() as u32 - offset };
        self.extents.push(extent);
        extent
    }

    fn end_block(&mut self) {
        let extent = self.seal();
        self.chapter.end_entry(extent, mem::take(&mut self.block_newest));
    }

    fn end_chapter(&mut self) {
        let (newest, extent) = (self.chapter.finish(&mut self.bytes), self.seal());
        self.top.end_entry(extent, newest);
        self.chapter_at = self.bytes.len();
    }

    /// Writes the file, and empties the builder. With `may_embed`, a short file is stored inside redb.
    pub fn finish(
        &mut self,
        sink: &mut FileSink<'_>,
        group: GroupId,
        may_embed: bool,
    ) -> Result<Arc<RunFile>, StoreError> {
        self.end_block();
        self.end_chapter();
        let (newest, digest) = (self.top.finish(&mut self.bytes), self.info.digest);
        self.bytes.extend_from_slice(&digest.to_le_bytes());
        let (top_offset, bytes) = (self.seal().offset, self.bytes.len() as u32);
        let is_embedded = may_embed && u64::from(bytes) < sink.sizes.embedded_bytes;
        let info = FileInfo { bytes, is_embedded, top_offset, digest, newest, ..self.info };
        let file = RunFile::new(&sink.directory, group, info);
        if is_embedded {
            let chunk = |at: Extent| (chunk_key(group, info.number, at.offset), &self.bytes[at.range()]);
            let chunks = self.extents.iter().flat_map(|at| info.chunks_of(*at));
            insert_sorted(&mut sink.chunks, chunks.map(chunk))?;
        } else {
            self.write(sink, &file.name())?;
        }
        self.bytes.clear();
        self.extents.clear();
        (self.block_at, self.chapter_at) = (0, 0);
        Ok(file)
    }

    fn write(&self, sink: &FileSink<'_>, name: &str) -> Result<(), DiskError> {
        if let Some(leaves_bytes) = sink.leaves_bytes
            && sink.directory.files.free_bytes()? < leaves_bytes.saturating_add(self.bytes.len() as u64)
        {
            return Err(DiskError::NoSpace);
        }
        let created = sink.directory.files.create(name)?;
        for (number, part) in self.bytes.chunks(WRITE_BYTES).enumerate() {
            created.write_at((number * WRITE_BYTES) as u64, part)?;
        }
        if types::has_bug!(types::Planted::RunUnsynced.is_planted()) {
            return Ok(());
        }
        // A failed sync is final, even if the reason is a full disk.
        created.sync().map_err(|error| DiskError::Io(format!("{name} cannot be synced: {error}")))
    }
}
