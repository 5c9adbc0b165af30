//! Gets and scans in the runs of a checkpoint.

use std::{
    iter,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use redb::ReadTransaction;
use types::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    catalog::{CHUNKS, Catalog},
    cursor::{Cursor, MergedRuns, Scope},
    directory::{LongReader, RunDirectory},
    file::{Chunks, FileValue, RunFile, section_bits},
    group::{GroupRuns, Kind, Piece},
    plan::Totals,
    row::{self, Body, Location},
};
use crate::{
    RowMeta, STATE_FILE, StoreError,
    scrub::{reads::MeteredReads, runs::RunPosition},
    store::{
        backward::{self, Layer},
        boundary::{Boundary, Share},
        engine::engine_error,
        format::{Place, corrupt_row},
        gaps::{GAP_DELETIONS_MIN, Gaps},
        key::Key,
        memtable::{StoredRow, Value},
        range::ViewRow,
        row_cache::FoundRow,
    },
};

/// Longest value that a version copies into the memtable. One entry can delete 500,000 keys, also on a full disk.
pub const COPIED_BYTES_MAX: u64 = 256;
/// Consecutive deletions after which a scan requests their merge.
const MERGED_DELETIONS_MIN: usize = 1_024;
const VALUE_IS_MISSING: &str = "a version's value is in no file";

/// A range in which a scan found many deletions, and no row.
#[derive(Clone, Debug)]
pub(in crate::store) struct SkippedDeletions {
    pub(super) group: GroupId,
    pub(super) start: Key,
    pub(super) end: Key,
}

/// The gaps of a view, and the first that is worth a merge.
#[derive(Default)]
struct RunGaps {
    known: Gaps,
    to_merge: OnceLock<SkippedDeletions>,
}

impl RunGaps {
    fn note(&self, gap: SkippedDeletions, deletions: usize) {
        if deletions >= MERGED_DELETIONS_MIN {
            self.to_merge.get_or_init(|| gap.clone());
        }
        self.known.note(gap.group, gap.start..gap.end);
    }
}

/// The files of one checkpoint.
pub(in crate::store) struct RunReader {
    pub catalog: Arc<Catalog>,
    pub totals: Totals,
    pub(super) chunks: Arc<Chunks>,
    gaps: Arc<RunGaps>,
    _long_reader: Option<Arc<LongReader>>,
}

impl RunReader {
    pub fn open(read: &ReadTransaction, catalog: Arc<Catalog>) -> Result<RunReader, StoreError> {
        let chunks = Arc::new(Chunks::Table(read.open_table(CHUNKS).map_err(engine_error)?));
        Ok(RunReader {
            totals: Totals::of_all(&catalog),
            catalog,
            chunks,
            gaps: Arc::default(),
            _long_reader: None,
        })
    }

    /// A reader of some groups, which keeps neither the files of other groups nor redb's transaction.
    pub fn only(&self, directory: &RunDirectory, groups: &[GroupId]) -> Option<RunReader> {
        let own = groups.iter().filter_map(|group| Some((*group, self.group(*group)?.clone())));
        let catalog = Arc::new(Catalog { groups: own.collect(), ..*self.catalog });
        let chunks = Arc::new(self.chunks.copy(groups)?);
        let _long_reader = Some(directory.add_reader(groups));
        Some(RunReader { totals: self.totals, catalog, chunks, gaps: Arc::default(), _long_reader })
    }

    /// Returns the verified value at a place; `None` if no file may have it.
    pub fn value(&self, group: GroupId, place: Place, meta: &RowMeta) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(own) = self.group(group).and_then(|own| own.values.of(place)) else { return Ok(None) };
        let value = own.read(&self.chunks, place, meta.value_bytes)?;
        if xxh3_64(&value) != meta.value_hash {
            return Err(own.file.damaged("a value does not match the hash in its row"));
        }
        Ok(Some(value))
    }

    /// Number of a group's live values in files.
    pub fn count_values(&self, group: GroupId) -> u64 {
        self.group(group).map_or(0, |own| own.values.live_values())
    }

    /// The lowest place that a group's value files may have.
    pub fn first_place(&self, group: GroupId) -> Option<Place> {
        Some(self.group(group)?.values.all().first()?.first)
    }

    pub fn group(&self, group: GroupId) -> Option<&Arc<GroupRuns>> {
        self.catalog.groups.get(&group)
    }

    pub fn skipped_deletions(&self) -> Option<SkippedDeletions> {
        self.gaps.to_merge.get().cloned()
    }

    /// Passes the newest row of a key to `take`, unless it is removed.
    pub fn get<T>(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
        take: impl FnOnce(FoundRow<'_>) -> T,
    ) -> Result<Option<T>, StoreError> {
        let Some(own) = self.group(group) else { return Ok(None) };
        let (kind, hash, section) = (Kind::of(key), xxh3_64(key), section_bits(key, Some(key)));
        let has_revision = revision > 0 && kind != Kind::Rows;
        for Piece { file, .. } in own.stacks[kind as usize].pieces_around(key) {
            let info = &file.info;
            if info.sections & section == 0
                || has_revision && !(info.oldest..=info.newest).contains(&revision)
            {
                continue;
            }
            let chapter = file.chapter(&self.chunks, file.top(&self.chunks)?.position(key))?;
            if !chapter.may_have(hash) {
                continue;
            }
            let extent = chapter.extent(chapter.position(key));
            let block = file.block(&self.chunks, extent)?;
            let Some(at) = row::find(&block, key).ok_or_else(|| file.malformed())? else { continue };
            let (end, body) = (u64::from(extent.offset) + at.end as u64, &block[at]);
            if body.is_empty() || own.boundary.hides(key, row::revision_of(body)) {
                return Ok(None);
            }
            let body = decode_body(file, body)?;
            let inline_bytes = body.inline().len() as u64;
            let origin = (inline_bytes > COPIED_BYTES_MAX).then(|| (info.number, end - inline_bytes));
            return Ok(Some(take(FoundRow { body, origin })));
        }
        Ok(None)
    }

    /// A key's found row, with a copy of its inline value.
    pub fn stored(&self, group: GroupId, key: &[u8], found: FoundRow<'_>) -> Result<StoredRow, StoreError> {
        stored(self.group(group).map(Arc::as_ref), found.body, Bytes::copy_from_slice)
            .ok_or_else(|| corrupt_row(group, key, VALUE_IS_MISSING))
    }

    /// Like [`RunReader::stored`], for a row that a change of this revision replaces. A value with an origin stays in its
    /// file, unless that is embedded. `None` if this reader has the row in another file.
    pub fn for_version(
        &self,
        group: GroupId,
        key: &[u8],
        found: FoundRow<'_>,
        revision: u64,
    ) -> Option<Result<StoredRow, StoreError>> {
        if let Some((number, offset)) = found.origin {
            let mut pieces = self.group(group)?.stacks[Kind::Rows as usize].pieces_around(key);
            let Piece { file, .. } = pieces.find(|piece| piece.file.info.number == number)?;
            if !file.info.is_embedded {
                let value = Value::InFile(FileValue { file: file.clone(), offset }.refer(revision));
                return Some(Ok(StoredRow { meta: found.body.meta, value }));
            }
        }
        Some(self.stored(group, key, found))
    }

    /// The cursors of a scan, those of newer runs first. Gaps say nothing about the history, which keeps the whole range.
    fn cursors(
        &self,
        (group, own): (GroupId, &GroupRuns),
        boundary: &Boundary,
        (start, end): (&[u8], Option<&[u8]>),
        is_backward: bool,
    ) -> Vec<Cursor> {
        let mut cursors = Vec::new();
        for (kind, stack) in Kind::ALL.into_iter().zip(&own.stacks) {
            if own.totals.sections[kind as usize] & section_bits(start, end) == 0 {
                continue;
            }
            let edge = if is_backward { end } else { Some(start) }.filter(|_| kind == Kind::Rows);
            let (start, end) = match edge.and_then(|edge| self.gaps.known.around(group, edge)) {
                Some(gap) if is_backward => (start.into(), Some(gap.start)),
                Some(gap) => (gap.end, end.map(Key::from)),
                None => (start.into(), end.map(Key::from)),
            };
            if end.as_ref().is_none_or(|end| start < *end) {
                let (chunks, boundary) = (self.chunks.clone(), boundary.clone());
                let scope = Arc::new(Scope { chunks, start, end, boundary, is_backward });
                cursors.extend(stack.runs.values().rev().filter_map(|run| Cursor::new(&scope, kind, run)));
            }
        }
        cursors
    }

    /// `None` if no run has rows in the range.
    pub fn scan(
        &self,
        boundary: &Boundary,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Option<RunScan>, StoreError> {
        let Some(own) = self.group(group) else { return Ok(None) };
        let merged = MergedRuns::new(self.cursors((group, own), boundary, (start, end), false))?;
        let start = Some(start.into());
        Ok(merged.first().is_some().then(|| RunScan {
            group,
            own: own.clone(),
            gaps: self.gaps.clone(),
            start,
            merged,
        }))
    }

    /// The rows of a range from the highest key down.
    pub fn scan_back(&self, boundary: &Boundary, group: GroupId, (start, end): (&[u8], &[u8])) -> Layer<'_> {
        let Some(own) = self.group(group) else { return Box::new(iter::empty()) };
        let cursors = self.cursors((group, own), boundary, (start, Some(end)), true);
        let mut rows = backward::merge(cursors.into_iter().map(|cursor| layer(own, cursor)).collect());
        let mut end = Some(Key::from(end));
        Box::new(iter::from_fn(move || {
            let (mut end, mut lowest, mut deletions) = (end.take(), Vec::new(), 0);
            let row = loop {
                match rows.next() {
                    Some(Ok((key, None))) => {
                        end.get_or_insert_with(|| Key::after(&key));
                        (lowest, deletions) = (key, deletions + 1);
                    }
                    row => break row,
                }
            };
            if let Some(end) = end.filter(|_| deletions >= GAP_DELETIONS_MIN) {
                self.gaps.note(SkippedDeletions { group, start: lowest[..].into(), end }, deletions);
            }
            row
        }))
    }

    /// Verifies a group's files from a position down. Returns the position of the rest, if there is any.
    pub fn scrub(
        &self,
        from: RunPosition,
        reads: &mut MeteredReads,
        damaged: &mut Vec<(String, u64)>,
    ) -> Option<RunPosition> {
        let files = self.group(from.group)?.files();
        let files = files.range(from.lowest.min(from.file)..=from.file).rev();
        for (&number, file) in files.filter(|(_, file)| file.info.is_embedded == from.is_embedded) {
            match file.scrub(&self.chunks, if number == from.file { from.chapter } else { 0 }, reads) {
                Ok(Some(chapter)) => return Some(RunPosition { file: number, chapter, ..from }),
                Ok(None) => {}
                // redb refuses all reads after one failure. The scan of its pages finds those that stay unreadable.
                Err(_) if from.is_embedded && reads.failure.is_some() => {}
                Err(_) if from.is_embedded => damaged.push((STATE_FILE.to_owned(), 0)),
                Err(offset) => damaged.push((file.name(), offset.into())),
            }
            if reads.are_spent() && number > from.lowest {
                return Some(RunPosition { file: number - 1, chapter: 0, ..from });
            }
        }
        None
    }
}

/// Decodes a row's body, with the hash of an inline value.
#[inline]
fn decode_body<'a>(file: &RunFile, body: &'a [u8]) -> Result<Body<'a>, StoreError> {
    let mut body = Body::decode(body).ok_or_else(|| file.malformed())?;
    if let Location::Inline(value, _) = body.value {
        body.meta.value_hash = xxh3_64(value);
    }
    Ok(body)
}

/// The row of a body. `hold` gets an inline value. `None` if the group lacks the file that has the value.
#[inline]
fn stored(own: Option<&GroupRuns>, body: Body<'_>, hold: impl FnOnce(&[u8]) -> Bytes) -> Option<StoredRow> {
    let value = match body.value {
        Location::Inline(value, _) => Value::Held(hold(value)),
        Location::Placed(place) => Value::Placed(place),
        Location::InFile { file, offset } => {
            Value::InFile(FileValue { file: own?.kept.get(&file)?.file.clone(), offset })
        }
    };
    Some(StoredRow { meta: body.meta, value })
}

/// Decodes the row of a scan, and an event's share of its version.
#[inline]
fn decode(
    own: &GroupRuns,
    file: &RunFile,
    body: &[u8],
    hold: impl FnOnce(&[u8]) -> Bytes,
) -> Result<(StoredRow, Option<Share>), StoreError> {
    let body = decode_body(file, body)?;
    let share = if let Location::Inline(_, share) = body.value { share } else { None };
    Ok((stored(Some(own), body, hold).ok_or_else(|| file.damaged(VALUE_IS_MISSING))?, share))
}

/// The rows of a backward cursor. It decodes one whole block at a time.
fn layer(own: &GroupRuns, mut cursor: Cursor) -> Layer<'_> {
    let mut rows = Vec::new();
    let mut next = move || {
        while rows.is_empty() && cursor.next_block()? {
            while cursor.next_in_block()? {
                let body = Some(cursor.rows.body()).filter(|body| !body.is_empty());
                let row = body.map(|body| decode(own, cursor.file(), body, |_| Bytes::new())).transpose()?;
                rows.push((cursor.rows.key.clone(), row.map(|(row, _)| row.meta)));
            }
        }
        Ok(rows.pop())
    };
    Box::new(iter::from_fn(move || next().transpose()))
}

/// A position in the rows and deletions of a range.
pub(in crate::store) struct RunScan {
    group: GroupId,
    own: Arc<GroupRuns>,
    gaps: Arc<RunGaps>,
    /// The start of the range, until the first row.
    start: Option<Key>,
    merged: MergedRuns,
}

impl RunScan {
    /// `None` at the end.
    pub fn key(&self) -> Option<&[u8]> {
        self.merged.first().map(|cursor| &cursor.rows.key[..])
    }

    /// Moves past the current key. Returns its row, unless it is deleted.
    #[inline]
    pub fn take(&mut self) -> Result<Option<ViewRow>, StoreError> {
        let Some(cursor) = self.merged.first() else { return Ok(None) };
        let (rows, mut found) = (&cursor.rows, None);
        if !rows.body().is_empty() {
            let (row, version) =
                decode(&self.own, cursor.file(), rows.body(), |value| rows.block.slice_ref(value))?;
            found = Some(ViewRow { key: rows.key[..].into(), row, version });
        }
        self.merged.advance().map(|()| found)
    }

    /// Skips deletions.
    pub fn next_row(&mut self) -> Result<Option<ViewRow>, StoreError> {
        let (mut start, mut last, mut deletions) = (self.start.take(), Vec::new(), 0);
        while let Some(cursor) = self.merged.first().filter(|cursor| cursor.rows.body().is_empty()) {
            start.get_or_insert_with(|| cursor.rows.key[..].into());
            last.clone_from(&cursor.rows.key);
            deletions += 1;
            self.merged.advance()?;
        }
        if let Some(start) = start.filter(|_| deletions >= GAP_DELETIONS_MIN) {
            self.gaps.note(SkippedDeletions { group: self.group, start, end: Key::after(&last) }, deletions);
        }
        self.take()
    }
}
