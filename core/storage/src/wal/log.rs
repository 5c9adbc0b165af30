//! Writes the log: appends, rotates to the next segment, and frees old segments.

use std::{collections::BTreeMap, sync::Arc};

use types::{GroupId, WriteBatch, rope::Rope};

use super::{
    durable::DurableFrames,
    error::{AppendError, OpenError},
    groups::Groups,
    layout::{self, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader},
    newest, record,
    recovery::{self, RecoveredWal},
    spares::Spares,
};
use crate::{DiskError, File, Files, Identity};

/// Smallest `segment_bytes`: the header block, and the same length for frames.
pub const SEGMENT_BYTES_MIN: u64 = 2 * SEGMENT_HEADER_BYTES;
/// Largest `segment_bytes`, since a segment is read into memory as a whole.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Options of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalOptions {
    /// Length of a new segment file, in bytes: a multiple of 4096 from [`SEGMENT_BYTES_MIN`] to
    /// [`SEGMENT_BYTES_MAX`]. Existing segments keep their length.
    pub segment_bytes: u64,
    /// Space in bytes that is reserved for writes without entries once no further segment can be created. So votes
    /// and commits continue while a full disk rejects entries.
    pub entry_reserve_bytes: u64,
    /// A random number that other starts of this node are unlikely to use. It becomes part of the epochs.
    pub boot_nonce: u64,
    /// Planted bug: the treatment of a log that is damaged in its middle.
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

impl WalOptions {
    /// Options without a planted bug.
    pub fn new(segment_bytes: u64, entry_reserve_bytes: u64, boot_nonce: u64) -> WalOptions {
        WalOptions {
            segment_bytes,
            entry_reserve_bytes,
            boot_nonce,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

/// Statistics for status and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalStats {
    /// Number of segments with frames, including the active one.
    pub segments: usize,
    /// Number of spare segments.
    pub spares: usize,
    /// Total length of these files, in bytes.
    pub disk_bytes: u64,
    /// Sequence number of the active segment.
    pub active_sequence: u64,
    /// Offset of the next frame in the active segment, in bytes.
    pub active_offset: u64,
}

/// The open log of a data directory.
#[derive(Debug)]
pub struct Wal {
    files: Arc<dyn Files>,
    identity: Identity,
    options: WalOptions,
    groups: Groups,
    spares: Spares,
    durable: DurableFrames,
    active: Arc<dyn File>,
    epoch: u64,
    /// Invariant: between the end of the first frame and the length of the active segment.
    offset: u64,
    /// Empty between appends.
    buffer: Rope,
    failure: Option<DiskError>,
}

impl Wal {
    /// Opens the log, or creates one if there is none. After `Ok`, everything that it recovered is durable, even if
    /// an earlier process died or its sync failed before that.
    ///
    /// # Errors
    /// See [`OpenError`]. Files are changed only after all segments were found valid.
    ///
    /// # Panics
    /// If `options.segment_bytes` is not as documented.
    pub fn open(
        files: Arc<dyn Files>,
        identity: &Identity,
        options: WalOptions,
    ) -> Result<(Wal, RecoveredWal), OpenError> {
        let sizes = SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX;
        let aligned = options.segment_bytes.is_multiple_of(4096);
        assert!(
            aligned && sizes.contains(&options.segment_bytes),
            "segment_bytes is {}",
            options.segment_bytes
        );
        let names = files.list()?;
        types::planted!(let names = super::planted::open(options.planted, &*files, names, identity)?);
        let read = recovery::read_log(&*files, &names, identity)?;
        let (mut groups, active) = (read.groups, read.active);
        let mut spares = Spares::open(&*files, &names, options.segment_bytes)?;
        let (active, epoch, offset) = match active {
            Some(active) => {
                let file = files.open(&active.name)?;
                make_end_durable(&*file, &active)?;
                (file, active.header.epoch, active.end)
            }
            None => {
                if !spares.ensure_one(&*files)? {
                    return Err(DiskError::NoSpace.into());
                }
                let header = SegmentHeader::new(identity, 1, options.segment_bytes, options.boot_nonce);
                let (file, offset) = begin_segment(&*files, &mut spares, &header, 0, &groups)?;
                groups.begin_segment(1, options.segment_bytes);
                (file, header.epoch, offset)
            }
        };
        let sequence = groups.segments.back().expect("there is always an active segment").sequence;
        newest::record(&*files, newest::recorded(&names), sequence)?;
        spares.ensure_one(&*files)?;
        let identity = *identity;
        let buffer = Rope::default();
        let wal = Wal {
            files,
            identity,
            options,
            groups,
            spares,
            durable: read.frames,
            active,
            epoch,
            offset,
            buffer,
            failure: None,
        };
        wal.publish_end();
        wal.check_invariants();
        Ok((wal, read.recovered))
    }

    /// Appends the batches as one frame, with one write and one sync. After `Ok` they are durable. Empty batches
    /// cost nothing.
    ///
    /// # Errors
    /// See [`AppendError`].
    ///
    /// # Panics
    /// If entries do not continue their group's log, go back in term, or replace entries that were freed: then the
    /// caller's consensus state is broken.
    pub fn append(&mut self, batches: &[WriteBatch]) -> Result<(), AppendError> {
        self.check_usable().map_err(AppendError::Disk)?;
        let payload_bytes = record::writes_bytes(batches);
        if payload_bytes == 0 {
            return Ok(());
        }
        self.make_room(batches)?;
        let mut buffer = std::mem::take(&mut self.buffer);
        let at = layout::begin_frame(buffer.own());
        for write in record::writes(batches) {
            record::put_write(&mut buffer, write, self.groups.previous_term(write));
            if let Err(reason) = self.groups.apply(write) {
                panic!("the log was asked to write what does not follow: {reason}");
            }
        }
        layout::end_frame(&mut buffer, at, self.epoch, self.offset, self.active_bytes());
        let written = self
            .active
            .append_at(self.offset, &Vec::from_iter(buffer.pieces(0)))
            .and_then(|()| self.active.sync());
        buffer.clear();
        self.buffer = buffer;
        self.keep_failure(written).map_err(AppendError::Disk)?;
        self.offset += layout::frame_bytes(payload_bytes);
        self.publish_end();
        self.check_invariants();
        Ok(())
    }

    /// Size of these batches in the log, in one append.
    pub fn frame_bytes(batches: &[WriteBatch]) -> u64 {
        layout::frame_bytes(record::writes_bytes(batches))
    }

    /// Largest size of one append, as in [`Wal::frame_bytes`]. It shrinks slightly with every new group.
    pub fn frame_bytes_max(&self) -> u64 {
        let head_bytes = layout::frame_bytes(record::head_bytes(self.groups.logs.len()));
        self.options.segment_bytes.saturating_sub(SEGMENT_HEADER_BYTES + head_bytes)
    }

    /// Whether batches with entries are accepted at present. If not, the disk is full: the active segment has only
    /// its reserve left, and there is no other. If so, a batch that is larger than the remaining space may still
    /// fail with [`AppendError::NoSpace`].
    pub fn has_space_for_entries(&self) -> bool {
        self.failure.is_none() && self.entries_fit(FRAME_HEADER_BYTES)
    }

    /// Frees the oldest segments as long as no group has an entry in them from its `first_needed` on. A group
    /// without a number keeps all its entries. The highest number marks a deleted group: it is never written again,
    /// and no later segment names it. Returns the number of freed segments.
    ///
    /// # Errors
    /// The disk failed, now or earlier, which is as final as [`AppendError::Disk`].
    pub fn retain(&mut self, first_needed: &BTreeMap<GroupId, u64>) -> Result<usize, DiskError> {
        self.check_usable()?;
        let forgotten = first_needed.iter().filter(|(_, needed)| **needed == u64::MAX);
        forgotten.for_each(|(group, _)| self.groups.forget(*group));
        let mut freed = 0;
        while self.groups.segments.len() > 1 && !self.groups.segments[0].is_needed(first_needed) {
            let oldest = &self.groups.segments[0];
            let name = layout::segment_name(oldest.sequence);
            self.durable.remove(oldest.sequence);
            let recycled = self.spares.recycle(&*self.files, &name, oldest.segment_bytes);
            self.keep_failure(recycled)?;
            self.groups.drop_oldest();
            freed += 1;
        }
        self.check_invariants();
        Ok(freed)
    }

    /// Creates a spare segment if there is none, and returns whether there is one; if not, the disk is still full.
    /// It must be called regularly, so that a log that ran out of space recovers.
    ///
    /// # Errors
    /// The disk failed, now or earlier, which is as final as [`AppendError::Disk`].
    pub fn try_make_spare(&mut self) -> Result<bool, DiskError> {
        self.check_usable()?;
        let made = self.spares.ensure_one(&*self.files);
        self.keep_failure(made)
    }

    /// Fills the next spare segment up to the write offset of the active segment. Calls between appends spread this
    /// work, for which all writes would otherwise wait when a segment ends.
    ///
    /// # Errors
    /// The disk failed, now or earlier, which is as final as [`AppendError::Disk`].
    pub fn fill_ahead(&mut self) -> Result<(), DiskError> {
        self.check_usable()?;
        let filled = self.spares.fill_ahead(&*self.files, self.offset);
        self.keep_failure(filled)
    }

    /// Statistics for status and metrics.
    pub fn stats(&self) -> WalStats {
        let spares = self.spares.count();
        let active = self.groups.segments.back().expect("there is always an active segment");
        let segment_bytes: u64 = self.groups.segments.iter().map(|segment| segment.segment_bytes).sum();
        WalStats {
            segments: self.groups.segments.len(),
            spares,
            disk_bytes: segment_bytes + self.spares.disk_bytes(),
            active_sequence: active.sequence,
            active_offset: self.offset,
        }
    }

    /// The synced frames, which follow later changes of the log.
    pub fn durable_frames(&self) -> DurableFrames {
        self.durable.clone()
    }

    fn publish_end(&self) {
        let active = self.groups.segments.back().expect("there is always an active segment");
        self.durable.set_end(active.sequence, self.epoch, self.offset);
    }

    /// Makes sure that the frame fits into the active segment, and begins a new one if necessary.
    fn make_room(&mut self, batches: &[WriteBatch]) -> Result<(), AppendError> {
        let frame_bytes = Wal::frame_bytes(batches);
        let frame_bytes_max = self.frame_bytes_max();
        if frame_bytes > frame_bytes_max {
            return Err(AppendError::TooLarge { frame_bytes, frame_bytes_max });
        }
        let has_entries = record::writes(batches).any(|write| !write.entries.is_empty());
        if frame_bytes > self.active_bytes() - self.offset {
            if self.spares.count() == 0 {
                return Err(AppendError::NoSpace);
            }
            let rotated = self.rotate();
            self.keep_failure(rotated).map_err(AppendError::Disk)?;
        }
        if has_entries && !self.entries_fit(frame_bytes) {
            return Err(AppendError::NoSpace);
        }
        Ok(())
    }

    /// Whether a frame with entries leaves the reserve untouched, which is kept while there is no spare.
    fn entries_fit(&self, frame_bytes: u64) -> bool {
        let room_bytes = self.active_bytes() - self.offset;
        self.spares.count() > 0 || frame_bytes.saturating_add(self.options.entry_reserve_bytes) <= room_bytes
    }

    fn rotate(&mut self) -> Result<(), DiskError> {
        let sequence = self.stats().active_sequence + 1;
        let (segment_bytes, boot_nonce) = (self.options.segment_bytes, self.options.boot_nonce);
        let header = SegmentHeader::new(&self.identity, sequence, segment_bytes, boot_nonce);
        self.groups.drop_forgotten();
        let begun = begin_segment(&*self.files, &mut self.spares, &header, self.offset, &self.groups)?;
        newest::record(&*self.files, Some(sequence - 1), sequence)?;
        (self.active, self.offset) = begun;
        self.epoch = header.epoch;
        self.groups.begin_segment(sequence, segment_bytes);
        self.publish_end();
        self.spares.ensure_one(&*self.files)?;
        Ok(())
    }

    fn active_bytes(&self) -> u64 {
        self.groups.segments.back().expect("there is always an active segment").segment_bytes
    }

    fn check_usable(&self) -> Result<(), DiskError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn keep_failure<T>(&mut self, result: Result<T, DiskError>) -> Result<T, DiskError> {
        result.inspect_err(|error| self.failure = Some(error.clone()))
    }

    fn check_invariants(&self) {
        assert!(self.offset > SEGMENT_HEADER_BYTES && self.offset <= self.active_bytes());
        let mut sequences = self.groups.segments.iter().map(|segment| segment.sequence);
        let first = sequences.next();
        assert!(
            first.is_some_and(|first| sequences.zip(first + 1..).all(|(found, expected)| found == expected))
        );
    }
}

/// Turns a spare into the next segment. Its header and first frame are durable before it gets its name, so that no
/// crash leaves a segment without them. Returns the file, and the end of its first frame.
fn begin_segment(
    files: &dyn Files,
    spares: &mut Spares,
    header: &SegmentHeader,
    previous_end: u64,
    groups: &Groups,
) -> Result<(Arc<dyn File>, u64), DiskError> {
    let spare = spares.take().expect("the caller saw to a spare");
    let mut bytes = Rope::from(header.encode());
    let at = layout::begin_frame(bytes.own());
    record::put_head(bytes.own(), previous_end, groups.heads());
    layout::end_frame(&mut bytes, at, header.epoch, SEGMENT_HEADER_BYTES, header.segment_bytes);
    let file = files.open(&spare)?;
    file.append_at(0, &[&bytes.into_vec()])?;
    file.sync()?;
    files.rename(&spare, &layout::segment_name(header.sequence))?;
    let head_bytes = layout::frame_bytes(record::head_bytes(groups.logs.len()));
    Ok((file, SEGMENT_HEADER_BYTES + head_bytes))
}

/// Rewrites the last frame with the zero header that ends the log, which cuts off an interrupted append, and syncs
/// the file. Otherwise the frame may have been read only from the operating system's cache, after a killed process
/// or a failed sync, which may even mark it as clean.
fn make_end_durable(file: &dyn File, active: &recovery::ActiveSegment) -> Result<(), DiskError> {
    let mut bytes = active.last_frame.clone();
    let terminator_bytes = FRAME_HEADER_BYTES.min(active.header.segment_bytes - active.end);
    bytes.resize(bytes.len() + terminator_bytes as usize, 0);
    file.write_at(active.last_frame_at, &bytes)?;
    file.sync()
}
