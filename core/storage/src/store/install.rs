//! Installs a snapshot. Pieces are checked and kept in a temporary file. When the snapshot is complete, one
//! transaction replaces the group's rows with its rows, outside the node's loop.

use std::{fmt, sync::Arc};

use types::{GroupId, LogPosition};

use crate::{
    DiskError, File, Files, GroupState, MemFiles, StoreError,
    segments::{Block, SegmentFiles},
    snapshot::{HEADER_BYTES, PIECE_BYTES_MAX, RowSink, SnapshotDecoder, piece_bytes},
    store::{
        engine::{on_reserve, required_bytes},
        runs::{self, Sizes},
        shrink::Slot,
        view::View,
    },
};

const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".tmp";
/// Most bytes that a stored row has besides its key and value.
const ROW_HEAD_BYTES: u64 = 128;

/// Name of the file in which a group's snapshot is collected.
fn staging_file(group: GroupId) -> String {
    format!("{PREFIX}{group}{SUFFIX}")
}

/// Whether a file belongs to an unfinished snapshot.
pub(super) fn is_staging_file(name: &str) -> bool {
    let number = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// A snapshot that is being received. It does not survive a restart: opening a store removes the file.
#[derive(Debug)]
pub struct StagedSnapshot {
    group: GroupId,
    name: String,
    files: Arc<dyn Files>,
    file: Arc<dyn File>,
    file_bytes: u64,
    decoder: SnapshotDecoder,
    /// Most bytes of pages that the received rows fill. A page may stay half empty.
    pages_bytes: u64,
    /// For a [small snapshot](super::Store::begin_small_staging): the limit of `pages_bytes`.
    small_bytes_max: Option<u64>,
    failed: bool,
    /// Received rows of blocks, until [`super::Store::missing_blocks`] takes them.
    pub(super) blocks: Vec<(Vec<u8>, Block)>,
}

impl StagedSnapshot {
    pub(super) fn create(files: Arc<dyn Files>, group: GroupId) -> Result<StagedSnapshot, StoreError> {
        let name = staging_file(group);
        let file = files.create(&name)?;
        let decoder = SnapshotDecoder::new(group);
        Ok(StagedSnapshot {
            group,
            name,
            files,
            file,
            file_bytes: 0,
            decoder,
            pages_bytes: 0,
            small_bytes_max: None,
            failed: false,
            blocks: Vec::new(),
        })
    }

    pub(super) fn in_memory(group: GroupId, bytes_max: u64) -> Result<StagedSnapshot, StoreError> {
        let staged = StagedSnapshot::create(Arc::new(MemFiles::new()), group)?;
        Ok(StagedSnapshot { small_bytes_max: Some(bytes_max), ..staged })
    }

    /// Whether the snapshot [needs no free space](super::Store::begin_small_staging).
    pub fn is_small(&self) -> bool {
        self.small_bytes_max.is_some()
    }

    /// Adds the next piece, complete and as [`crate::SnapshotReader::next_chunk`] returned it.
    ///
    /// # Errors
    /// [`StoreError::BadSnapshot`] for anything but the intact next piece. After any error, including a full disk,
    /// the snapshot must be discarded.
    pub fn append(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        if self.failed {
            return Err(self.decoder.bad("an earlier piece of it was refused"));
        }
        let result = self.check_and_write(chunk);
        self.failed = result.is_err();
        result
    }

    fn check_and_write(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        self.decoder.piece(chunk, &mut |key, _, value| {
            self.blocks.extend(Block::of_row(key, value).map(|(block, _)| (key.to_vec(), block)));
            self.pages_bytes += 2 * ((key.len() + value.len()) as u64 + ROW_HEAD_BYTES);
            Ok(())
        })?;
        if self.small_bytes_max.is_some_and(|most| self.pages_bytes > most) {
            return Err(DiskError::NoSpace.into());
        }
        self.file.write_at(self.file_bytes, chunk)?;
        self.file_bytes += chunk.len() as u64;
        Ok(())
    }

    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Number of received pieces, which is the number of the next piece.
    pub fn pieces(&self) -> u64 {
        self.decoder.pieces()
    }

    /// Free disk space for the rest of the snapshot and its installation, beside a state file of this length.
    pub fn required_bytes(&self, file_bytes: u64) -> u64 {
        let Some(state) = self.decoder.claimed() else { return 0 };
        let (received, left) = (self.file_bytes, state.bytes.saturating_sub(self.decoder.sum().bytes));
        let install = required_bytes(state.keys, state.bytes, file_bytes);
        // Incompressible values take their full length in the staging file.
        install.saturating_add(if self.is_complete() || received == 0 { 0 } else { left })
    }

    /// Bytes received so far.
    pub fn received_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// The last entry in the snapshot; `None` before the first piece.
    pub fn position(&self) -> Option<LogPosition> {
        self.decoder.claimed().map(position)
    }

    /// Whether the last piece was received, and all rows match the snapshot's state hash.
    pub fn is_complete(&self) -> bool {
        !self.failed && self.decoder.complete().is_some()
    }

    /// Discards the snapshot, and removes the file.
    pub fn discard(self) -> Result<(), StoreError> {
        Ok(self.files.remove(&self.name)?)
    }

    /// The state, if this is the complete snapshot at `expected`.
    pub(super) fn check_complete(&self, expected: LogPosition) -> Result<GroupState, StoreError> {
        match self.decoder.complete() {
            Some(state) if !self.failed && position(state) == expected => Ok(state),
            Some(state) if !self.failed => {
                let found = position(state);
                Err(self.decoder.bad(&format!(
                    "it ends at index {} of term {}, not at {} of {}",
                    found.index, found.term, expected.index, expected.term
                )))
            }
            _ => Err(self.decoder.bad("it is not complete")),
        }
    }
}

fn position(state: GroupState) -> LogPosition {
    LogPosition { index: state.applied_index, term: state.applied_term }
}

/// Job that installs a complete snapshot in the state store. Jobs of one store run one at a time, in the order in
/// which they were begun.
pub struct InstallJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) staged: StagedSnapshot,
    pub(super) state: GroupState,
    pub(super) sizes: Sizes,
    pub(super) number: u64,
}

/// A durable installation, for [`super::Store::finish_install`].
#[derive(Debug)]
pub struct InstallDone {
    pub(super) number: u64,
    pub(super) group: GroupId,
    pub(super) state: GroupState,
    pub(super) view: View,
}

impl InstallDone {
    /// The group whose rows were replaced.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The last entry in the group's rows.
    pub fn position(&self) -> LogPosition {
        position(self.state)
    }
}

impl InstallJob {
    /// The group whose rows are replaced.
    pub fn group(&self) -> GroupId {
        self.staged.group
    }

    /// Checks the staged snapshot completely again, replaces the group's rows and state in one durable commit, and
    /// removes the temporary file.
    ///
    /// # Errors
    /// A [shortage](StoreError::is_shortage) before anything was committed: the job can be repeated. Every other error is
    /// final; the database has either the group's old rows or the new ones.
    pub fn run(&self) -> Result<InstallDone, StoreError> {
        let group = self.staged.group;
        let sum = self.staged.decoder.sum();
        let engine = self.slot.engine();
        engine.directory.remove_unused()?;
        let replace = || {
            runs::commit(&View::open(engine.clone())?, self.sizes, |commit| {
                commit.replace_group(group, self.state, |insert| self.read_rows(insert))
            })
        };
        if self.staged.is_small() {
            on_reserve(&*engine.files, self.staged.pages_bytes, replace)?;
        } else {
            engine.check_space(sum.keys, sum.bytes)?;
            self.segments.sync_restored()?;
            replace()?;
        }
        self.staged.files.remove(&self.staged.name)?;
        let view = View::open(engine)?;
        self.segments.release(group);
        self.segments.sweep(&view, true)?;
        Ok(InstallDone { number: self.number, group, state: self.state, view })
    }

    /// Reads the staged pieces, and passes their rows on in key order.
    fn read_rows(&self, insert: RowSink<'_>) -> Result<(), StoreError> {
        let mut decoder = SnapshotDecoder::new(self.staged.group);
        let mut offset = 0;
        while offset < self.staged.file_bytes {
            let piece = self.read_piece(offset)?;
            decoder.piece(&piece, insert).map_err(|error| self.staged_corrupt(error))?;
            offset += piece.len() as u64;
        }
        if decoder.complete() != Some(self.state) {
            return Err(self.staged_corrupt(decoder.bad("it has changed since it was received")));
        }
        Ok(())
    }

    fn read_piece(&self, offset: u64) -> Result<Vec<u8>, StoreError> {
        let left = self.staged.file_bytes - offset;
        let mut header = [0; HEADER_BYTES];
        if left < HEADER_BYTES as u64 {
            return Err(self.staged_corrupt(self.staged.decoder.bad("a piece is too short")));
        }
        self.staged.file.read_at(offset, &mut header)?;
        let bytes = piece_bytes(&header);
        if bytes > PIECE_BYTES_MAX || bytes as u64 > left {
            return Err(self.staged_corrupt(self.staged.decoder.bad("a piece is too long")));
        }
        let mut piece = vec![0; bytes];
        self.staged.file.read_at(offset, &mut piece)?;
        Ok(piece)
    }

    /// The snapshot was valid when it was received, so the disk has damaged it.
    fn staged_corrupt(&self, error: StoreError) -> StoreError {
        match error {
            StoreError::BadSnapshot { reason, .. } => {
                StoreError::Corrupt { file: self.staged.name.clone(), reason }
            }
            error => error,
        }
    }
}

impl fmt::Debug for InstallJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstallJob")
            .field("number", &self.number)
            .field("group", &self.staged.group)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}
