//! One step of the scrub, which runs outside the node's loop. No step fails: unreadable bytes count as damage.

use std::sync::Arc;

use types::GroupId;

use super::{
    blocks::{self, BlockPosition},
    pages,
    progress::{Position, Progress},
    reads::MeteredReads,
};
use crate::{Checkpoint, Files, STATE_FILE, segments::Block, wal::DurableFrames};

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
            found.next = self.verify(files, &from, &mut found);
            if found.next.is_none() && !self.is_one_file {
                found.next = self.part_after(&from, &mut found);
            }
            if found.reads.are_spent() {
                break;
            }
        }
        found
    }

    /// Continues in one part: the state file, a group's blocks, or a segment of the log. Returns `None` at its end.
    fn verify(&self, files: &dyn Files, from: &Position, found: &mut Findings) -> Option<Position> {
        let Findings { reads, places, .. } = found;
        match from {
            Position::Pages(from) => {
                let (next, damaged_at) = pages::verify(&self.rows, from, reads);
                places.extend(damaged_at.map(|offset| (STATE_FILE.to_owned(), offset)));
                next.map(Position::Pages)
            }
            Position::Blocks(from) => {
                let next = blocks::verify(files, &self.rows, *from, reads, &mut found.blocks);
                next.inspect_err(|_| places.push((STATE_FILE.to_owned(), 0))).ok()?.map(Position::Blocks)
            }
            &Position::Log { sequence, offset } => {
                let next = self.log.verify(files, sequence, offset, reads);
                next.map_err(|place| places.push(place))
                    .ok()?
                    .map(|offset| Position::Log { sequence, offset })
            }
        }
    }

    fn part_after(&self, ended: &Position, found: &mut Findings) -> Option<Position> {
        let log_before =
            |later| self.log.segment_before(later).map(|sequence| Position::Log { sequence, offset: 0 });
        let last = match ended {
            Position::Pages(_) => None,
            Position::Blocks(blocks) => Some(blocks.group),
            Position::Log { sequence, .. } => return log_before(*sequence),
        };
        let Some(group) = self.rows.group_after(last) else { return log_before(u64::MAX) };
        found.reads.count(0);
        let end_file = crate::store::end_file(&self.rows, group);
        let end_file = end_file.inspect_err(|_| found.places.push((STATE_FILE.to_owned(), 0))).unwrap_or(0);
        Some(Position::Blocks(BlockPosition { group, file: 0, rank: 0, end_file }))
    }
}
