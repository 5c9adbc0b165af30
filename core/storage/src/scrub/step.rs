//! One step of the scrub, which runs outside the node's loop. No step fails: bytes that are unreadable twice count as
//! damage, and a step that lacks a file handle is repeated.

use std::sync::Arc;

use types::GroupId;

use super::{
    blocks::{self, BlockPosition},
    pages,
    progress::{Position, Progress},
    reads::MeteredReads,
    runs::RunPosition,
};
use crate::{Checkpoint, DiskError, Files, STATE_FILE, StoreError, segments::Block, wal::DurableFrames};

/// A short job that may run beside the store's other jobs.
#[derive(Debug)]
pub struct ScrubStep {
    pub(super) files: Arc<dyn Files>,
    pub(super) work: Work,
}

/// The result of a [`ScrubStep`].
#[derive(Debug)]
pub struct ScrubStepDone(pub(super) Option<Findings>);

#[derive(Debug)]
pub(super) enum Work {
    Save(Progress),
    Scan(Scan),
}

#[derive(Debug)]
pub(super) struct Scan {
    pub from: Position,
    /// Whether the scan ends with the file in which it begins.
    pub is_one_file: bool,
    pub cost_bytes_max: u64,
    pub rows: Checkpoint,
    pub log: DurableFrames,
}

#[derive(Debug)]
pub(super) struct Findings {
    /// `None` at the end of the pass or the file.
    pub next: Option<Position>,
    pub reads: MeteredReads,
    /// Blocks that are damaged, unless their segments were removed meanwhile.
    pub blocks: Vec<(GroupId, Block)>,
    /// Other damage, by file and position.
    pub places: Vec<(String, u64)>,
}

impl ScrubStep {
    /// Does the work.
    pub fn run(self) -> ScrubStepDone {
        match self.work {
            Work::Scan(scan) => ScrubStepDone(Some(scan.run(&*self.files))),
            Work::Save(progress) => {
                // A failure, as on a full disk, only makes the next start repeat some steps.
                let _ = progress.save(&*self.files);
                ScrubStepDone(None)
            }
        }
    }
}

impl Scan {
    fn run(&self, files: &dyn Files) -> Findings {
        let reads = MeteredReads::new(self.cost_bytes_max);
        let mut found =
            Findings { next: Some(self.from.clone()), reads, blocks: Vec::new(), places: Vec::new() };
        while let Some(from) = found.next.take() {
            found.next = self.verify(files, &from, &mut found).or_else(|| self.in_state_file_after(&from));
            if found.next.is_none() && !self.is_one_file {
                found.next = self.part_after(&from, &mut found);
            }
            if found.reads.are_spent() || found.reads.lacked_handle {
                break;
            }
        }
        found
    }

    /// Continues in one part: the pages, a group's runs or blocks, or a segment of the log. Returns `None` at its end.
    fn verify(&self, files: &dyn Files, from: &Position, found: &mut Findings) -> Option<Position> {
        let Findings { reads, places, .. } = found;
        match from {
            Position::Pages(from) => {
                let (next, damaged_at) = pages::verify(&self.rows, from, reads);
                places.extend(damaged_at.map(|offset| (STATE_FILE.to_owned(), offset)));
                if next.is_none()
                    && let Err(error) = self.rows.scrub_catalog(reads)
                    && !matches!(error, StoreError::Disk(_))
                {
                    places.push((STATE_FILE.to_owned(), 0));
                }
                next.map(Position::Pages)
            }
            Position::Runs(from) => self.rows.scrub_runs(*from, reads, places).map(Position::Runs),
            Position::Blocks(from) => {
                let next = twice(|| blocks::verify(files, &self.rows, *from, reads, &mut found.blocks));
                next.map_err(|error| places.extend(place_of(error, reads))).ok()?.map(Position::Blocks)
            }
            &Position::Log { sequence, offset } => {
                let next = self.log.verify(files, sequence, offset, reads);
                next.map_err(|place| places.push(place))
                    .ok()?
                    .map(|offset| Position::Log { sequence, offset })
            }
        }
    }

    /// The next part of the state file, if a part of it has ended.
    fn in_state_file_after(&self, ended: &Position) -> Option<Position> {
        let last = match *ended {
            Position::Pages(_) => None,
            Position::Runs(RunPosition { group, is_embedded: true, .. }) => Some(group),
            _ => return None,
        };
        self.rows.group_after(last).map(|group| Position::Runs(RunPosition::first(group, true)))
    }

    fn part_after(&self, ended: &Position, found: &mut Findings) -> Option<Position> {
        let log_before =
            |later| self.log.segment_before(later).map(|sequence| Position::Log { sequence, offset: 0 });
        let last = match ended {
            Position::Pages(_) | Position::Runs(RunPosition { is_embedded: true, .. }) => None,
            Position::Runs(runs) => return Some(self.blocks_of(runs.group, found)),
            Position::Blocks(blocks) => Some(blocks.group),
            Position::Log { sequence, .. } => return log_before(*sequence),
        };
        let Some(group) = self.rows.group_after(last) else { return log_before(u64::MAX) };
        Some(Position::Runs(RunPosition::first(group, false)))
    }

    fn blocks_of(&self, group: GroupId, found: &mut Findings) -> Position {
        found.reads.count(0);
        let end_file = twice(|| crate::store::end_file(&self.rows, group));
        let end_file =
            end_file.map_err(|error| found.places.extend(place_of(error, &mut found.reads))).unwrap_or(0);
        Position::Blocks(BlockPosition { group, file: 0, rank: 0, end_file })
    }
}

/// Repeats a read of rows once if the disk has failed it.
fn twice<T>(mut read: impl FnMut() -> Result<T, StoreError>) -> Result<T, StoreError> {
    match read() {
        Err(StoreError::Disk(DiskError::Io(_))) => read(),
        result => result,
    }
}

/// The file in which a read of rows has found damage. An error of the disk names none: if the bytes stay unreadable, the
/// scan of the pages or the runs finds their file.
fn place_of(error: StoreError, reads: &mut MeteredReads) -> Option<(String, u64)> {
    reads.note(error.clone());
    match error {
        StoreError::Corrupt { file, .. } => Some((file, 0)),
        StoreError::Disk(_) => None,
        _ => Some((STATE_FILE.to_owned(), 0)),
    }
}
