//! The sizes of files, and the choice of the merges.
//!
//! A run of rows is merged with all newer runs once these are as large, so a row is rewritten about once for each
//! doubling of its group. The history is only joined into parts that can later be dropped whole.

use std::ops::{Range, RangeInclusive};

use super::{
    catalog::Catalog,
    file::FileInfo,
    group::{FIRST_RUN, GroupRuns, Kind, Piece, Stack, files_of},
};
use crate::{segments::is_stream_key, store::key::Key};

/// Fewest runs of rows in a merge. With two, each checkpoint would rewrite its predecessor's run.
const ROW_RUNS_MIN: usize = 3;
/// A run of versions is joined up to this part of all versions. The boundary drops only whole files, so about this
/// part of the history outlives its compaction.
const HISTORY_PARTS: u64 = 12;
/// Fewest runs of versions in a merge. Most versions are dropped unread, so they are rewritten less often than rows.
const VERSION_RUNS_MIN: usize = 4;
/// Runs of versions beyond which any two are merged, because a read of the past searches each run.
const VERSION_RUNS_MAX: usize = 2 * HISTORY_PARTS as usize;
/// Fewest files of events that are joined. A read finds its file at once, so a join only saves records of the catalog.
const EVENT_FILES_MIN: usize = 8;
/// Waste is merged unasked once it is this part of a stack, so that a merge frees at least as much as it writes.
const DUE_WASTE_PARTS: u64 = 2;
/// The same on a quiet node, which has time to write nine bytes for each that it frees.
pub(super) const QUIET_WASTE_PARTS: u64 = 10;
/// Waste below this part of the longest embedded file is not worth a commit.
const NEGLIGIBLE_WASTE_PARTS: u64 = 4;
/// Smallest part of a stack that is worth a merge on a full disk, unless it is a whole file.
pub(super) const WASTE_PARTS: u64 = 64;

/// Files into which a full memtable is written, so that a step of a merge is much shorter than a checkpoint.
const FILES_PER_MEMTABLE: u64 = 8;
/// Bounds of that length. A file needs room for several blocks, and is built in memory.
const BASE_FILE_BYTES: RangeInclusive<u64> = 2 * 1024..=4 * 1024 * 1024;
/// Files from which a store makes its new files longer. Each file has a record of the catalog, and needs a descriptor.
const FILES_WANTED: u64 = 256;
/// Most that files grow by this rule, because a merge needs free space in proportion to their length.
const FILE_GROWTH_MAX: u64 = 4;
/// A file is embedded below this part of the base length, and always below a disk's sector.
const EMBEDDED_PARTS: u64 = 16;
const EMBEDDED_BYTES_MIN: u64 = 512;
/// Two full blocks fit into a page of redb.
const BLOCK_BYTES_MAX: usize = 2_000;
/// Blocks that even a short file has.
const FILE_BLOCKS_MIN: usize = 8;
/// A chapter has one block for each such part of a file, so that a short file has several chapters too.
const FILE_BYTES_PER_CHAPTER_BLOCK: usize = 4_096;
/// Bounds of a chapter's blocks. A get reads the chapter's whole index, which must stay within a few KiB.
const CHAPTER_BLOCKS: RangeInclusive<usize> = 3..=64;
/// Files' worth of free space that a step needs beside its begun inputs: the file that it writes, and as much again.
const STEP_FILES: u64 = 2;

/// The sizes of new files. They follow the memtable, so that a small store has the same structure as a large one.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Sizes {
    /// A file ends with the row that reaches this length.
    pub file_bytes: u64,
    /// Shorter files are stored inside redb, so that quiet groups need no syncs and descriptors of their own.
    pub embedded_bytes: u64,
    /// Longer values get a place.
    inline_bytes_max: u64,
}

impl Sizes {
    pub fn new(memtable_bytes: u64, all_files_bytes: u64, inline_bytes_max: u64) -> Sizes {
        let base_bytes =
            (memtable_bytes / FILES_PER_MEMTABLE).clamp(*BASE_FILE_BYTES.start(), *BASE_FILE_BYTES.end());
        let file_bytes = (all_files_bytes / FILES_WANTED).clamp(base_bytes, FILE_GROWTH_MAX * base_bytes);
        Sizes {
            file_bytes,
            embedded_bytes: (base_bytes / EMBEDDED_PARTS).max(EMBEDDED_BYTES_MIN),
            inline_bytes_max,
        }
    }

    /// Whether a new row's value is stored in its block.
    pub(super) fn is_inline(self, key: &[u8], value_bytes: u64) -> bool {
        value_bytes <= self.inline_bytes_max || is_stream_key(key) || Kind::of(key) == Kind::Events
    }

    /// Waste below this size is not worth a commit.
    pub(super) fn negligible_bytes(self) -> u64 {
        self.embedded_bytes / NEGLIGIBLE_WASTE_PARTS
    }

    pub(super) fn block_bytes(self) -> usize {
        (self.file_bytes as usize / FILE_BLOCKS_MIN).min(BLOCK_BYTES_MAX)
    }

    pub(super) fn chapter_blocks(self) -> usize {
        (self.file_bytes as usize / FILE_BYTES_PER_CHAPTER_BLOCK)
            .clamp(*CHAPTER_BLOCKS.start(), *CHAPTER_BLOCKS.end())
    }
}

/// The waste from which files are rewritten.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct WasteLimit {
    /// Whether so little is written that the node has time for smaller gains.
    pub is_quiet: bool,
    /// Files with lower numbers are rewritten for any notable gain, as on a full disk or for a defragmentation.
    pub full_below: u64,
    /// A reader keeps the files with lower numbers, so their copies add to the space until its end.
    pub kept_below: u64,
    /// Whether the disk is so full that no such copy may be made.
    pub must_free: bool,
}

impl WasteLimit {
    pub const BUSY: WasteLimit =
        WasteLimit { is_quiet: false, full_below: 0, kept_below: 0, must_free: false };
    const QUIET: WasteLimit = WasteLimit { is_quiet: true, ..WasteLimit::BUSY };

    /// The limit of the file with this number; `None` if it must stay. A kept file has the limit of a busy node, since
    /// there may always be a reader.
    pub(super) fn of_file(self, number: u64) -> Option<WasteLimit> {
        if number < self.kept_below { (!self.must_free).then_some(WasteLimit::BUSY) } else { Some(self) }
    }

    /// Waste is due from this part of all bytes on.
    pub(super) fn due_parts(self) -> u64 {
        if self.is_quiet { QUIET_WASTE_PARTS } else { DUE_WASTE_PARTS }
    }
}

/// The move of a range of keys from consecutive runs into the oldest of them.
#[derive(Clone, Debug)]
pub(super) struct Merge {
    pub runs: RangeInclusive<u64>,
    pub start: Key,
    pub end: Option<Key>,
}

impl Merge {
    fn of_runs(runs: RangeInclusive<u64>) -> Merge {
        Merge { runs, start: Key::from(&[][..]), end: None }
    }

    fn of_pieces(runs: RangeInclusive<u64>, first: &Piece, last: &Piece) -> Merge {
        Merge { runs, start: first.start.clone(), end: Some(last.end.clone()) }
    }
}

/// The approximate size of the rows in a stack's files that no read returns.
struct Waste {
    bytes: u64,
    all_bytes: u64,
    /// The length of the files. It can be far below `all_bytes`, since keys share their prefixes.
    file_bytes: u64,
    /// The lowest number among the files that may have such rows.
    first_file: u64,
}

impl Waste {
    fn is_due(&self, sizes: Sizes, limit: WasteLimit) -> bool {
        limit.of_file(self.first_file).is_some_and(|limit| {
            self.bytes >= (self.all_bytes / limit.due_parts()).max(sizes.negligible_bytes())
                || self.first_file < limit.full_below && self.is_notable(sizes)
        })
    }

    fn is_notable(&self, sizes: Sizes) -> bool {
        self.bytes > (self.all_bytes / WASTE_PARTS).min(sizes.file_bytes)
    }
}

impl Stack {
    /// The numbers from the oldest run to the newest.
    pub fn span(&self) -> Option<RangeInclusive<u64>> {
        Some(*self.runs.keys().next()?..=*self.runs.keys().next_back()?)
    }
}

impl GroupRuns {
    fn waste(&self, kind: Kind) -> Option<Waste> {
        let (files, boundary) = (files_of(self.stacks[kind as usize].pieces()), self.boundary.event.revision);
        let infos = || files.values().map(|file| &file.info);
        let all_bytes: u64 = infos().map(|info| info.weight).sum();
        let file_bytes = infos().map(|info| u64::from(info.bytes)).sum();
        if kind == Kind::Rows {
            let bytes = all_bytes.saturating_sub(self.live.weight.cast_unsigned());
            return Some(Waste { bytes, all_bytes, file_bytes, first_file: infos().next()?.number });
        }
        let begun = || infos().filter(|info| info.oldest < boundary);
        let removed = |info: &FileInfo| {
            u128::from(info.weight) * u128::from(boundary - info.oldest)
                / (u128::from(info.newest - info.oldest) + 1)
        };
        Some(Waste {
            bytes: begun().map(removed).sum::<u128>() as u64,
            all_bytes,
            file_bytes,
            first_file: begun().next()?.number,
        })
    }

    /// The merge to begin, if any is due.
    pub(super) fn due_merge(&self, kind: Kind, sizes: Sizes, limit: WasteLimit) -> Option<Merge> {
        let stack = &self.stacks[kind as usize];
        if stack.merges.is_empty() && self.waste(kind).is_some_and(|waste| waste.is_due(sizes, limit)) {
            return self.merge_of_waste(kind, limit.full_below == u64::MAX);
        }
        // Only runs that are newer than all unfinished work may merge, so that no two merges share a run.
        let busy = stack.merges.last().map(|merge| *merge.runs.end());
        let free = Vec::from_iter(stack.runs.range(busy.map_or(FIRST_RUN, |run| run + 1)..));
        let bytes_of =
            |pieces: &[Piece]| files_of(pieces).values().map(|file| u64::from(file.info.bytes)).sum();
        let bytes: Vec<u64> = free.iter().map(|(_, run)| bytes_of(run)).collect();
        let due = match kind {
            Kind::Rows => window(&bytes, ROW_RUNS_MIN, u64::MAX)?,
            Kind::Versions => {
                let part_bytes = (bytes.iter().sum::<u64>() / HISTORY_PARTS).max(sizes.file_bytes);
                let runs_min = if bytes.len() > VERSION_RUNS_MAX { 2 } else { VERSION_RUNS_MIN };
                window(&bytes, runs_min, part_bytes)?
            }
            Kind::Events => {
                let (_, pieces) = free.first()?;
                let bytes = Vec::from_iter(pieces.iter().map(|piece| u64::from(piece.file.info.bytes)));
                let due = window(&bytes, EVENT_FILES_MIN, sizes.file_bytes)?;
                return Some(Merge::of_pieces(
                    FIRST_RUN..=FIRST_RUN,
                    &pieces[due.start],
                    &pieces[due.end - 1],
                ));
            }
        };
        Some(Merge::of_runs(*free[due.start].0..=*free[due.end - 1].0))
    }

    /// On a full disk, the range with the most deletions comes first.
    fn merge_of_waste(&self, kind: Kind, is_urgent: bool) -> Option<Merge> {
        let stack = &self.stacks[kind as usize];
        if kind == Kind::Rows {
            let deleting = stack.pieces().filter(|piece| is_urgent && piece.file.info.deletions > 0);
            return Some(match deleting.max_by_key(|piece| piece.file.info.deletions) {
                Some(piece) => Merge::of_pieces(stack.span()?, piece, piece),
                None => Merge::of_runs(stack.span()?),
            });
        }
        let pieces = stack.runs.iter().flat_map(|(number, run)| run.iter().map(|piece| (*number, piece)));
        let begun = pieces.filter(|(_, piece)| piece.file.info.oldest < self.boundary.event.revision);
        let (run, piece) = begun.min_by_key(|(_, piece)| piece.file.info.number)?;
        Some(Merge::of_pieces(run..=run, piece, piece))
    }
}

/// The first `len_min` or more neighbours within `sum_max` whose first is no larger than the others together.
pub(super) fn window(sizes: &[u64], len_min: usize, sum_max: u64) -> Option<Range<usize>> {
    (0..sizes.len()).find_map(|first| {
        let (mut end, mut sum) = (first, 0);
        while let Some(size) = sizes.get(end).filter(|size| sum + **size <= sum_max) {
            (end, sum) = (end + 1, sum + size);
        }
        (end - first >= len_min && 2 * sizes[first] <= sum).then_some(first..end)
    })
}

/// Sums and maximums over the runs of one group or of all groups.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct Totals {
    /// Length of the files outside redb.
    pub file_bytes: u64,
    /// Size of the embedded files.
    pub table_bytes: u64,
    /// Most free space that a merge or a rewrite needs before it returns any.
    pub merge_bytes: u64,
    /// Approximate space of the replaced and removed rows and values.
    pub waste_bytes: u64,
    /// Most runs that a get searches.
    pub depth: usize,
    pub(super) sections: [u64; Kind::ALL.len()],
    is_due: bool,
    is_due_if_quiet: bool,
    /// The lowest number of a file with notable waste.
    wasteful_file: Option<u64>,
}

impl Totals {
    pub(super) fn of(runs: &GroupRuns, sizes: Sizes) -> Totals {
        let values = runs.values.all();
        let mut totals = Totals {
            waste_bytes: runs.values.dead_bytes(),
            depth: runs.stacks[Kind::Rows as usize].runs.len(),
            is_due: runs.values.due_rewrite(sizes, WasteLimit::BUSY).is_some(),
            is_due_if_quiet: runs.values.due_rewrite(sizes, WasteLimit::QUIET).is_some(),
            wasteful_file: values
                .iter()
                .filter(|own| own.has_notable_waste())
                .map(|own| own.file.info.number)
                .min(),
            ..Totals::default()
        };
        for file in runs.files().values() {
            totals.file_bytes += file.own_bytes();
            totals.table_bytes += u64::from(file.info.bytes) - file.own_bytes();
        }
        // A merge is in the middle of one file of each run, and a step writes one file before it frees any.
        let rows = runs.stacks[Kind::Rows as usize].runs.values();
        let begun_bytes: u64 =
            rows.filter_map(|run| run.iter().map(|piece| piece.file.own_bytes()).max()).sum();
        let step_bytes = STEP_FILES * sizes.file_bytes.min(totals.file_bytes + totals.table_bytes);
        totals.merge_bytes =
            values.iter().map(|own| own.file.own_bytes()).fold(begun_bytes + step_bytes, u64::max);
        for (kind, stack) in Kind::ALL.into_iter().zip(&runs.stacks) {
            totals.sections[kind as usize] =
                stack.pieces().fold(0, |bits, piece| bits | piece.file.info.sections);
            totals.is_due |=
                !stack.merges.is_empty() || runs.due_merge(kind, sizes, WasteLimit::BUSY).is_some();
            let Some(waste) = runs.waste(kind) else { continue };
            totals.waste_bytes += (u128::from(waste.bytes) * u128::from(waste.file_bytes)
                / u128::from(waste.all_bytes.max(1))) as u64;
            totals.is_due_if_quiet |= waste.is_due(sizes, WasteLimit::QUIET);
            let wasteful_file = waste.is_notable(sizes).then_some(waste.first_file);
            totals.wasteful_file = totals.wasteful_file.into_iter().chain(wasteful_file).min();
        }
        totals
    }

    pub(super) fn of_all(catalog: &Catalog) -> Totals {
        catalog.groups.values().map(|runs| &runs.totals).fold(Totals::default(), |sum, own| Totals {
            file_bytes: sum.file_bytes + own.file_bytes,
            table_bytes: sum.table_bytes + own.table_bytes,
            merge_bytes: sum.merge_bytes.max(own.merge_bytes),
            waste_bytes: sum.waste_bytes + own.waste_bytes,
            depth: sum.depth.max(own.depth),
            is_due: sum.is_due || own.is_due,
            is_due_if_quiet: sum.is_due_if_quiet || own.is_due_if_quiet,
            wasteful_file: sum.wasteful_file.into_iter().chain(own.wasteful_file).min(),
            ..sum
        })
    }

    /// Whether a file with a lower number has notable waste.
    pub fn has_waste(&self, below: u64) -> bool {
        self.wasteful_file.is_some_and(|file| file < below)
    }

    pub fn wants_merge(&self, limit: WasteLimit) -> bool {
        self.is_due || limit.is_quiet && self.is_due_if_quiet || self.has_waste(limit.full_below)
    }
}
